"""Runs each step for a batch of projects on both sides at once, and compares them after it.

Nothing waits for a fixed time. The sides are observed until they agree, and what still differs at
the limit is a failure. A project whose command has failed takes no part in later steps.
"""

from __future__ import annotations

import os
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from tests.conformance.docker.differences import Difference, unlisted_differences
from tests.conformance.docker.generator import changed
from tests.conformance.docker.observations import count_containers, observe
from tests.conformance.docker.sides import CommandError
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from tests.conformance.docker.outside import Images
    from tests.conformance.docker.projects import Project
    from tests.conformance.docker.sides import DecubeSide, DockerSide, Side

_COMMANDS_MAX: Final = 7
"""More would only poll while they wait for the CPUs."""
_START_S_MAX: Final = 300
_AGREEMENT_S_MAX: Final = float(os.environ.get("TEST_AGREEMENT_S", "180"))
"""Only a failure takes this long. The variable shortens the search for its cause."""


class Batch:
    """Projects, and the failures that their steps have shown."""

    def __init__(
        self, projects: Sequence[Project], docker: DockerSide, decube: DecubeSide, images: Images
    ) -> None:
        self.failures: list[str] = []
        self._projects = {project.seed: project for project in projects}
        self._docker, self._decube, self._images = docker, decube, images
        self._sides = (docker, decube)
        self._reported: set[tuple[int, str, str]] = set()
        self._step = ""

    def run(self) -> None:
        """Run all steps."""
        both = [changed(project) for project in self._projects.values()]
        both += self._projects.values()
        _in_parallel(partial(side.set_up, both) for side in self._sides)
        self._check_rejections()
        steps = {
            "up": self._up,
            "change": self._change,
            "crash": self._crash,
            "restart": self._restart,
            "reboot": self._reboot,
            "down": self._down,
            "up again": self._up,
        }
        for self._step, act in steps.items():
            began = time.monotonic()
            for side in self._sides:
                side.probes.events.clear()
            act()
            acted = time.monotonic()
            self._for_each_project(self._compare)
            self._for_each_project(self._write_marks)
            print(f"{self._step}: {acted - began:.0f} s + {time.monotonic() - acted:.0f} s")  # noqa: T201

    def _check_rejections(self) -> None:
        for project in [project for project in self._projects.values() if project.rejected_key]:
            del self._projects[project.seed]
            output = ""
            try:
                self._decube.up(project)
            except CommandError as error:
                output = str(error)
            listing = f"decube get deploy,svc,secret,pvc,pods -n {project.name} -o name"
            made = self._decube.machine.run(f"{listing} -l decube.io/application")
            if project.rejected_key not in output or made:
                self._fail(project, f"{project.rejected_key} is not rejected: {output}{made}")

    def _up(self) -> None:
        self._on_both_sides(lambda side, project: side.up(project))

    def _change(self) -> None:
        self._images.move_tag()
        self._projects = {seed: changed(project) for seed, project in self._projects.items()}
        self._up()

    def _crash(self) -> None:
        def crash(side: Side, project: Project) -> None:
            service = project.servers[project.seed % len(project.servers)]
            for probe in side.probes.running(f"{project.name}/{service.name}"):
                probe.request("crash")
            if side is self._docker and not service.has_restart_policy:
                self._docker.start_by_hand(project, service, awaits_end=True)

        self._on_both_sides(crash)

    def _restart(self) -> None:
        self._on_both_sides(lambda side, project: side.restart(project))

    def _reboot(self) -> None:
        def start_the_rest(project: Project) -> None:
            # Also those with `restart`: Docker gives up if runc fails once in the rush of a boot.
            for service in project.servers:
                self._docker.start_by_hand(project, service, awaits_end=False)

        for side in self._sides:
            side.reboot()
        _in_parallel(side.wait_until_it_serves for side in self._sides)
        self._for_each_project(start_the_rest)

    def _down(self) -> None:
        self._on_both_sides(lambda side, project: side.down(project))

    def _compare(self, project: Project) -> None:
        servers = () if self._step == "down" else project.servers
        expected = {(service.name, "containers"): str(service.replicas) for service in servers}
        differences: list[Difference] = []

        def have_all_containers() -> bool:
            return all(count_containers(side.probes, project) == expected for side in self._sides)

        def agree() -> bool:
            neighbour = self._projects.get(project.seed ^ 1)
            seen = _in_parallel(partial(observe, side, project, neighbour) for side in self._sides)
            differences[:] = [
                difference
                for difference in unlisted_differences(project, self._step, *seen)
                if (project.seed, difference.service.name, difference.fact) not in self._reported
            ]
            return not differences and have_all_containers()

        with suppress(AssertionError):  # The containers or the differences say more.
            wait_until(have_all_containers, "all containers run", _START_S_MAX)
            wait_until(partial(self._has_all_events, project), "all have reported", _START_S_MAX)
        with suppress(AssertionError):
            wait_until(agree, "the sides agree", _AGREEMENT_S_MAX)
        for difference in differences:
            self._reported.add((project.seed, difference.service.name, difference.fact))
            self._fail(project, str(difference))
        if not have_all_containers():
            counts = [count_containers(side.probes, project) for side in self._sides]
            raise CommandError(f"Docker and DeCube run {counts} instead of {expected}")

    def _has_all_events(self, project: Project) -> bool:
        """Return whether the events have come that both sides could lack, and still agree."""
        for service in project.services:
            name = f"{project.name}/{service.name}"
            docker, decube = (side.probes.count_events(name) for side in self._sides)
            runs_tasks = self._step in ("up", "change", "up again")
            if service.is_task and runs_tasks and not docker["completion"]:
                return False
            if "post_start" in service.model and decube["hook post_start"] < decube["start"]:
                return False
        return True

    def _write_marks(self, project: Project) -> None:
        """Let each container write data, which later steps should find."""
        for service in project.servers:
            name, mark = f"{project.name}/{service.name}", f"{service.name}@{self._step}"
            written: set[str] = set()
            for probe in self._docker.probes.running(name):
                written.update(probe.request("write", paths=service.paths, mark=mark))
            # Where only DeCube would allow it, the owners or the modes differ already.
            for probe in self._decube.probes.running(name):
                probe.request("write", paths=sorted(written), mark=mark)

    def _on_both_sides(self, act: Callable[[Side, Project], None]) -> None:
        def on_both(project: Project) -> None:
            _in_parallel(partial(act, side, project) for side in self._sides)

        self._for_each_project(on_both, _COMMANDS_MAX)

    def _for_each_project(self, act: Callable[[Project], None], at_once: int = 100) -> None:
        def attempt(project: Project) -> None:
            try:
                act(project)
            except CommandError as error:
                self._fail(project, str(error))
                del self._projects[project.seed]

        calls = [partial(attempt, project) for project in self._projects.values()]
        _in_parallel(calls, at_once)

    def _fail(self, project: Project, text: str) -> None:
        self.failures.append(f"seed {project.seed}, {self._step}: {text}")
        print(self.failures[-1], flush=True)  # noqa: T201 - a long run shows its failures at once


def _in_parallel[Result](calls: Iterable[Callable[[], Result]], at_once: int = 100) -> list[Result]:
    with ThreadPoolExecutor(max_workers=at_once) as threads:
        return [future.result() for future in [threads.submit(call) for call in calls]]
