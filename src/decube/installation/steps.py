"""The steps of which plans consist, and their execution.

A step compares the machine with the desired state, and changes only what differs. So a dry run
lists what is left to do, and a repeated command completes an interrupted one.
"""

from __future__ import annotations

import grp
import os
import pwd
import stat
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from decube.installation import systemd
from decube.installation.layout import UNITS
from decube.installation.releases import replace_link
from decube.installation.waiting import problem_or_error, wait_until_working
from decube.kit.errors import Conflict, Denied, Unavailable, system_reason
from decube.kit.exit_codes import StartFailure
from decube.kit.files import replace_file, sync_directory
from decube.kit.presence import path_exists
from decube.kit.process.directory_lock import lock_directory

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence
    from pathlib import Path

    from decube.installation.layout import Layout

_PUBLIC: Final = 0o755


@dataclass(frozen=True)
class Step:
    """One change to the machine. `title` is imperative, as in `write /etc/decube/config.yaml`."""

    title: str
    is_done: Callable[[], bool]
    apply: Callable[[], object]


class StepResult(NamedTuple):
    """What has become of a step. Only a dry run leaves steps `planned`."""

    step: str
    result: Literal["unchanged", "planned", "done"]


def run_steps(
    steps: Iterable[Step], announce: Callable[[str], None], *, dry_run: bool
) -> list[StepResult]:
    """Apply the steps that are not done, announcing each before. Raises `DecubeError`."""
    results = []
    for step in steps:
        try:
            if step.is_done():
                results.append(StepResult(step.title, "unchanged"))
                continue
            announce(step.title)
            if not dry_run:
                step.apply()
        except OSError as error:
            raise Unavailable(
                f"cannot {step.title}: {system_reason(error)}",
                hint="after a fix, repeat this command: it continues here",
            ) from error
        results.append(StepResult(step.title, "planned" if dry_run else "done"))
    return results


def require_root(command: str) -> None:
    """Raise `Denied` unless this process is root's."""
    if os.geteuid() != 0:
        raise Denied(f"`decube {command}` needs root", hint="repeat it with sudo")


@contextmanager
def exclusive_changes(layout: Layout) -> Iterator[None]:
    """Keep other commands from changing the installation. Raises `Conflict`."""
    lock = lock_directory(layout.root / "run/decube-installation", "another command")
    try:
        lock.__enter__()
    except StartFailure as error:
        message = "another command is changing the installation on this machine"
        raise Conflict(message, hint="try again when it has finished") from error
    umask = os.umask(0o022)  # The services' users must be able to read what root writes.
    try:
        yield
    finally:
        os.umask(umask)
        lock.__exit__(None, None, None)


def write_file(path: Path, content: bytes, mode: int = 0o644, group: str = "") -> None:
    """Write a file of root atomically and durably, with its directory. Raises `OSError`."""
    path.parent.mkdir(mode=_PUBLIC, parents=True, exist_ok=True)
    owner = (-1, grp.getgrnam(group).gr_gid) if group else None
    replace_file(path, content, mode=mode, owner=owner)
    sync_directory(path.parent)


def file_step(path: Path, content: str) -> Step:
    """Return the step that gives a public file its content."""
    encoded = content.encode()
    return Step(
        f"write {path}",
        lambda: path_exists(path) and path.read_bytes() == encoded,
        partial(write_file, path, encoded),
    )


def link_step(link: Path, target: Path) -> Step:
    """Return the step that points a symbolic link at a target."""

    def apply() -> None:
        link.parent.mkdir(mode=_PUBLIC, parents=True, exist_ok=True)
        replace_link(link, target)

    return Step(f"link {link}", lambda: link.is_symlink() and link.readlink() == target, apply)


def directory_step(path: Path, mode: int, user: str = "root", group: str = "") -> Step:
    """Return the step that creates a directory of a user. Its content keeps its owners."""

    def is_done() -> bool:
        return is_owned_by(path, user) and stat.S_IMODE(path.stat().st_mode) == mode

    def apply() -> None:
        path.mkdir(mode=mode, parents=True, exist_ok=True)
        owner = pwd.getpwnam(user)
        os.chown(path, owner.pw_uid, grp.getgrnam(group).gr_gid if group else owner.pw_gid)
        path.chmod(mode)

    return Step(f"create {path}", is_done, apply)


def is_owned_by(path: Path, user: str) -> bool:
    """Return whether a file and a user exist, and the file is the user's."""
    try:
        return path.stat().st_uid == pwd.getpwnam(user).pw_uid
    except KeyError, FileNotFoundError:
        return False


def service_steps(
    file: Path, unit: str, inputs: Sequence[Path], find_problem: Callable[[], str] = str
) -> list[Step]:
    """Return the steps that write a unit, and run its service until `find_problem` returns "".

    A service restarts if its unit or one of the files `inputs` has changed since its start.
    """
    name, write_unit = file.name, file_step(file, unit)

    def is_current() -> bool:
        status = systemd.status(name)
        changed_s = max(path.stat().st_mtime for path in (file, *inputs) if path_exists(path))
        return status.is_enabled and not status.has_exited and changed_s <= status.started_at_s

    def is_done() -> bool:
        return (
            write_unit.is_done()
            and is_current()
            and systemd.status(name).is_active
            and not problem_or_error(find_problem)
        )

    def start() -> None:
        systemd.reload()
        if not is_current():
            systemd.enable(name)
            restart_service(name)
        wait_until_working(name, find_problem)

    return [write_unit, Step(f"start {name}", is_done, start)]


def restart_service(unit: str) -> None:
    """Restart a service, and let its containers and jobs continue."""
    if unit == UNITS["executor"]:
        systemd.kill_main_process(unit)  # After SIGTERM it would end its jobs.
    systemd.restart(unit)
