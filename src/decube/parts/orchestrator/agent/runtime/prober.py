"""Probes: whether a container has started, takes requests, and still works.

Each probe of a running container is a task. Until the startup probe has succeeded, the others wait.
"""

from __future__ import annotations

import asyncio
import random  # noqa: TID251 - spreads probes that began together
from typing import TYPE_CHECKING, Final

from decube.kit.errors import DecubeError, Unavailable
from decube.parts.orchestrator.agent.runtime.cri_config import expand
from decube.parts.orchestrator.agent.runtime.handlers import Target, check
from decube.parts.orchestrator.agent.runtime.plan import Health

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.containers.client import ContainerRuntime
    from decube.containers.types import ContainerInstance
    from decube.parts.orchestrator.agent.events import Events
    from decube.parts.orchestrator.agent.runtime.state import Runs
    from decube.parts.orchestrator.model.metadata import Object

_KINDS: Final = {
    "startupProbe": "Startup",
    "livenessProbe": "Liveness",
    "readinessProbe": "Readiness",
}


class _Watched:
    """What the probes of a run say until now. `status` is what a former agent wrote about it."""

    def __init__(self, uid: str, container: Object, status: Object) -> None:
        self.uid = uid
        self.started = asyncio.Event()
        if status.get("started") or not container.get("startupProbe"):
            self.started.set()
        self.is_ready = bool(status.get("ready")) or not container.get("readinessProbe")
        self.fault = ""
        self.grace_s: float | None = None
        self.tasks: list[asyncio.Task[None]] = []

    @property
    def has_started(self) -> bool:
        return self.started.is_set()


class Probes:
    """The probes of a node. `changed` gets the uid of a pod when a probe changes its mind."""

    def __init__(
        self, runtime: ContainerRuntime, events: Events, changed: Callable[[str], None]
    ) -> None:
        self._runtime = runtime
        self._events = events
        self._changed = changed
        self._watched: dict[str, _Watched] = {}

    def health(self, run_id: str) -> Health:
        """Return what probes say about a run."""
        found = self._watched.get(run_id)
        if found is None:
            return Health()
        return Health(found.has_started, found.fault, found.grace_s)

    def judged(
        self, pod: Object, runs: Runs, address: str
    ) -> tuple[frozenset[str], frozenset[str]]:
        """Return the ids of the runs that have started, and of those that are ready.

        Begins the probes of new runs, and ends those of others.
        """
        uid, spec = pod["metadata"]["uid"], pod["spec"]
        containers = (*spec.get("initContainers", ()), *spec["containers"])
        running: dict[str, tuple[Object, ContainerInstance]] = {}
        for container in containers:
            run = runs.latest(container["name"])
            if run is not None and run.state == "running":
                running[run.id] = (container, run)
        for run_id, found in list(self._watched.items()):
            if found.uid == uid and run_id not in running:
                self._end(run_id)
        for run_id, (container, _) in running.items():
            if run_id not in self._watched:
                self._begin(pod, container, Target(self._runtime, run_id, address, container))
        started = frozenset(one for one in running if self._watched[one].has_started)
        return started, frozenset(one for one in started if self._watched[one].is_ready)

    def forget(self, uid: str) -> None:
        """End the probes of a pod."""
        for run_id, found in list(self._watched.items()):
            if found.uid == uid:
                self._end(run_id)

    def close(self) -> None:
        """End all probes."""
        for run_id in list(self._watched):
            self._end(run_id)

    def _end(self, run_id: str) -> None:
        for task in self._watched.pop(run_id).tasks:
            task.cancel()

    def _begin(self, pod: Object, container: Object, target: Target) -> None:
        found = _Watched(pod["metadata"]["uid"], container, _status_of(pod, target.container_id))
        self._watched[target.container_id] = found
        for kind in _KINDS:
            if (probe := container.get(kind)) and not (
                kind == "startupProbe" and found.has_started
            ):
                work = self._repeat(pod, found, kind, _with_variables(probe, container), target)
                name = f"probe-{container['name']}"
                found.tasks.append(asyncio.create_task(work, name=name))

    async def _repeat(
        self, pod: Object, found: _Watched, kind: str, probe: Object, target: Target
    ) -> None:
        """Probe until the run ends. A startup probe ends with its first success."""
        period_s = probe.get("periodSeconds", 10)
        await asyncio.sleep(probe.get("initialDelaySeconds", 0))
        if kind != "startupProbe":
            await found.started.wait()
        successes = failures = 0
        while True:
            fault = await self._check(pod, kind, probe, target)
            if fault is not None:
                successes, failures = (0, failures + 1) if fault else (successes + 1, 0)
            if successes >= probe.get("successThreshold", 1):
                self._judge(found, kind, fault="")
                if kind == "startupProbe":
                    return
            elif failures >= probe.get("failureThreshold", 3):
                if kind != "readinessProbe":
                    found.grace_s = probe.get("terminationGracePeriodSeconds")
                self._judge(found, kind, fault=f"failed {_KINDS[kind].lower()} probe")
            await asyncio.sleep(period_s * random.uniform(0.95, 1.0))  # noqa: S311 - no secret

    async def _check(self, pod: Object, kind: str, probe: Object, target: Target) -> str | None:
        """Return what is wrong with a container, "" if nothing, None if the runtime is away."""
        try:
            fault = await check(probe, target, probe.get("timeoutSeconds", 1))
        except Unavailable:
            return None
        except DecubeError as error:
            fault = error.message
        if fault:
            text, name = f"{_KINDS[kind]} probe failed: {fault}", target.container["name"]
            self._events.record(pod, "Unhealthy", text, container=name, is_warning=True)
        return fault

    def _judge(self, found: _Watched, kind: str, fault: str) -> None:
        before = (found.has_started, found.is_ready, found.fault)
        if kind == "readinessProbe":
            found.is_ready = not fault
        elif fault:
            found.fault = fault
        elif kind == "startupProbe":
            found.started.set()
        if before != (found.has_started, found.is_ready, found.fault):
            self._changed(found.uid)


def _status_of(pod: Object, run_id: str) -> Object:
    """Return what the status of a pod says about a run, {} if nothing."""
    status = pod.get("status", {})
    known = (*status.get("containerStatuses", ()), *status.get("initContainerStatuses", ()))
    return next((one for one in known if one.get("containerID", "").endswith(f"/{run_id}")), {})


def _with_variables(probe: Object, container: Object) -> Object:
    """Replace `$(NAME)` in a command by the variables whose values the pod itself has."""
    if "exec" not in probe:
        return probe
    values = {one["name"]: one["value"] for one in container.get("env", ()) if "value" in one}
    command = [expand(word, values) for word in probe["exec"].get("command", ())]
    return {**probe, "exec": {"command": command}}
