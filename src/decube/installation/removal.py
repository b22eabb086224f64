"""The plan of `decube uninstall`.

It goes by what is on the machine, not by the record, so it also removes an interrupted
installation. The programs go last, which lets the same command complete an interrupted removal.
"""

from __future__ import annotations

import asyncio
import shutil
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.agent.mounts import mount_points_below
from decube.agent.node_name import NODE_NAME_FILE
from decube.agent.reset import NodeResetPaths, reset_node
from decube.cri.containerd_paths import (
    MACHINE_PATHS,
    OWN_PATHS,
    listener_pid,
    locate_containerd,
)
from decube.installation import systemd
from decube.installation.checks import Finding, check_foreign_units
from decube.installation.command_links import existing_links
from decube.installation.layout import CONTAINERD_UNIT, UNITS, UPDATER_UNIT, UPGRADE_UNIT
from decube.installation.local_server import LocalServer
from decube.installation.steps import Step, write_file
from decube.installation.waiting import wait_until_working
from decube.kit.errors import Conflict, DecubeError, Invalid, Unavailable
from decube.kit.net.unix_sockets import OWNER_SOCKET
from decube.kit.presence import directory_exists, path_exists

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.installation.layout import Layout

_POD_LOGS: Final = Path("/var/log/pods")
_RUNTIME_START_S_MAX: Final = 30.0


def check_removal(layout: Layout, *, purge: bool) -> Iterator[Finding]:
    """Find services that use the directories of an installation, but do not belong to it."""
    yield from check_foreign_units(layout)
    pid = listener_pid(layout.server_data / OWNER_SOCKET)
    if purge and pid is not None and not path_exists(layout.units / UNITS["server"]):
        yield Finding(f"process {pid} is a server on {layout.server_data}", "stop it")
    pid = listener_pid(_below_root(layout, OWN_PATHS.socket))
    if purge and pid is not None and not path_exists(layout.units / CONTAINERD_UNIT):
        problem = f"process {pid} is a containerd on {OWN_PATHS.root}"
        yield Finding(problem, "`decube agent reset` removes its pods, and stops it")


def is_needed_for_quorum(layout: Layout) -> bool:
    """Return whether other servers work now, and stop without the one of this machine."""
    try:
        cluster = LocalServer(layout.server_data).cluster()
    except DecubeError:
        return False
    if cluster is None or cluster.size == 1 or not cluster.healthy or cluster.tolerates:
        return False
    return any(
        machine.name == cluster.machine
        and machine.healthy
        and machine.role in ("leader", "follower")
        for machine in cluster.machines
    )


def plan_removal(layout: Layout, *, purge: bool) -> list[Step]:
    """Return the steps that remove an installation, with `purge` also its data."""
    credentials = (layout.executor_token, layout.executor_ca)
    steps = [
        _remove_service(layout, UPDATER_UNIT),
        _delete(layout.updater_data),
        _remove_service(layout, UPGRADE_UNIT),
        _delete(layout.upgrade_record),
        _remove_service(layout, UNITS["executor"]),
        *(_delete(path) for path in credentials),
        Step(
            "remove the pods and their network",
            lambda: not path_exists(layout.units / UNITS["node"]),
            partial(_reset_node, layout),
        ),
        *(_remove_service(layout, unit) for unit in (UNITS["node"], UNITS["server"])),
        _remove_service(layout, CONTAINERD_UNIT),
        *([] if purge else _keep_node_name(layout)),
        _delete(layout.record),
    ]
    if purge:
        steps += map(_delete, data_directories(layout))
        steps.append(_delete(layout.users))
    programs = Step(
        f"remove the programs in {layout.releases.parent}",
        lambda: not path_exists(layout.releases),
        partial(_remove_programs, layout),
    )
    return [*steps, programs]


def data_directories(layout: Layout) -> list[Path]:
    """Return the existing directories that only a purge deletes."""
    directories = _containerd_roots(layout)
    directories += [layout.server_data, layout.server_logs, layout.executor_data, layout.job_home]
    return [path for path in (*directories, layout.configuration) if _has_content(path)]


def _containerd_roots(layout: Layout) -> list[Path]:
    """Return the roots of DeCube's containerd. An earlier release's may have become Docker's."""
    if layout.containerd_paths().root != MACHINE_PATHS.root:
        return [_below_root(layout, OWN_PATHS.root)]
    is_installed = path_exists(layout.units / CONTAINERD_UNIT)
    is_shared = (systemd.is_booted() and systemd.status("containerd.service").is_loaded) or (
        not is_installed and listener_pid(MACHINE_PATHS.socket) is not None
    )
    return [] if is_shared else [_below_root(layout, MACHINE_PATHS.root)]


def _below_root(layout: Layout, path: Path) -> Path:
    return layout.root / path.relative_to("/")


def _keep_node_name(layout: Layout) -> Iterator[Step]:
    """Let the next installation have this one's name, to which its local volumes are bound."""
    installation = None
    with suppress(Invalid):  # A damaged file does not prevent the removal.
        installation = layout.read_installation()
    if installation and any(layout.volumes.glob("*")):
        save = partial(write_file, layout.agent_data / NODE_NAME_FILE, installation.name.encode())
        yield Step(f"keep the name {installation.name} for the local volumes", lambda: False, save)


def _remove_service(layout: Layout, unit: str) -> Step:
    file = layout.units / unit

    def apply() -> None:
        systemd.reload()
        systemd.disable(unit)
        systemd.stop(unit)
        systemd.kill_remaining_processes(unit)
        systemd.forget_failure(unit)
        file.unlink()
        systemd.reload()

    return Step(f"stop and remove {unit}", lambda: not path_exists(file), apply)


def _reset_node(layout: Layout) -> None:
    systemd.reload()
    systemd.disable(UNITS["node"])
    systemd.stop(UNITS["node"])
    runtime = locate_containerd(root=layout.root)
    if path_exists(layout.units / CONTAINERD_UNIT):
        runtime = layout.containerd_paths()  # The record may be damaged.
        with suppress(Unavailable):
            systemd.start(CONTAINERD_UNIT)
            wait_until_working(CONTAINERD_UNIT, timeout_s=_RUNTIME_START_S_MAX)
    paths = NodeResetPaths(runtime.socket, layout.agent_data, _POD_LOGS, runtime.cni)
    try:
        asyncio.run(reset_node(paths))
    except Unavailable:
        # A runtime that does not start must not make the removal impossible. The rest is reset.
        if listener_pid(runtime.socket) is not None:
            raise


def _delete(path: Path) -> Step:
    def apply() -> None:
        if not directory_exists(path):
            path.unlink()
            return
        if mounts := [mount for mount in mount_points_below(path) if mount != path.resolve()]:
            raise Conflict(
                f"{mounts[0]} is a mounted file system, whose files are not deleted",
                hint="unmount it, and repeat this command",
            )
        for entry in path.iterdir():
            if entry.is_dir() and not entry.is_symlink():
                shutil.rmtree(entry)
            else:
                entry.unlink()
        if not _is_provided_by_operator(path):
            path.rmdir()

    return Step(f"delete {path}", lambda: not _has_content(path), apply)


def _has_content(path: Path) -> bool:
    if directory_exists(path) and _is_provided_by_operator(path):
        return any(path.iterdir())
    return path_exists(path)


def _is_provided_by_operator(directory: Path) -> bool:
    """Return whether a directory is a disk of its own, or a link to one. It is only emptied."""
    return directory.is_symlink() or directory.resolve() in mount_points_below(directory)


def _remove_programs(layout: Layout) -> None:
    for link in existing_links(layout):
        link.unlink()
    layout.current_release.unlink(missing_ok=True)
    if path_exists(layout.releases):
        shutil.rmtree(layout.releases)
    with suppress(OSError):  # It may have an operator's virtual environment.
        layout.releases.parent.rmdir()
