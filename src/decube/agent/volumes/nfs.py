"""Mounts `nfs` volumes with the host's `mount.nfs`, like the kubelet's NFS volume plugin."""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.mounts import find_system_program, is_mount_point
from decube.agent.references import PodConfigError
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from decube.kube.api import NFSVolumeSource

_MOUNT_TIMEOUT_S: Final = 30.0
_PROGRAM: Final = "mount.nfs"


class NfsExport(NamedTuple):
    """An export as `server:/path`, and the options with which it is mounted."""

    source: str
    options: tuple[str, ...]


def nfs_export(
    source: NFSVolumeSource, mount_options: Sequence[str] = (), *, is_read_only: bool = False
) -> NfsExport:
    """Return the export of an `nfs` volume source. Raises `PodConfigError`."""
    server = source["server"]
    if server.startswith("-"):
        raise PodConfigError(f'the NFS server "{server}" is no host name or address')
    if ":" in server and not server.startswith("["):
        server = f"[{server}]"
    # The pod worker retries, and shows each error. `mount.nfs` would be silent for two minutes.
    options = ["retry=0", *mount_options]
    if is_read_only or source.get("readOnly"):
        options.append("ro")
    return NfsExport(f"{server}:{source['path']}", tuple(options))


def ensure_nfs_mounted(export: NfsExport, target: Path) -> None:
    """Mount an export unless it is mounted. Blocks. Raises `DecubeError` and `OSError`."""
    if is_mount_point(target):
        return
    program = find_system_program(_PROGRAM)
    if program is None:
        raise PodConfigError(
            f"this node has no {_PROGRAM}: install the package nfs-common or nfs-utils on it"
        )
    target.mkdir(parents=True, exist_ok=True)
    try:
        done = subprocess.run(  # noqa: S603 - no shell, and the source is no option
            [program, export.source, target, "-o", ",".join(export.options)],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=_MOUNT_TIMEOUT_S,
            check=False,
        )
    except subprocess.TimeoutExpired as error:
        message = f"cannot mount {export.source}: no response in {_MOUNT_TIMEOUT_S:.0f} s"
        raise Unavailable(message) from error
    if done.returncode:
        reason = " ".join(done.stderr.decode(errors="replace").split())
        raise Unavailable(f"cannot mount {export.source}: {reason}")
