"""Formats, mounts and grows the block devices of `local` volumes, like `SafeFormatAndMount`.

A device is formatted only if it can be read, and `blkid` finds no signature on it: no filesystem,
partition table, or member of a RAID or a volume group. All functions block.
"""

from __future__ import annotations

import subprocess
import threading
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.mounts import find_system_program, is_mount_point
from decube.agent.references import PodConfigError
from decube.agent.volumes.sources import pv_mount_options
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from pathlib import Path

    from decube.kube.api import PersistentVolume

_FILESYSTEM_DEFAULT: Final = "ext4"
_BLKID_NOTHING_FOUND: Final = 2
_PROBED_BYTES: Final = 1 << 20
_DEVICE_LOCK: Final = threading.Lock()
"""Two pods with the same claim must not both find its device blank."""


class MountableBlockDevice(NamedTuple):
    """A block device to mount: its path, `fsType` ("" for any) and mount options."""

    path: Path
    filesystem: str = ""
    options: tuple[str, ...] = ()


def block_device_of_local_volume(
    volume: PersistentVolume, path: Path
) -> MountableBlockDevice | None:
    """Return the block device of a `local` PV with `volumeMode: Filesystem`, else None."""
    spec = volume["spec"]
    if "local" not in spec or spec.get("volumeMode") == "Block" or not path.is_block_device():
        return None
    return MountableBlockDevice(path, spec["local"].get("fsType", ""), pv_mount_options(volume))


def format_if_blank_and_mount(
    device: MountableBlockDevice, target: Path, *, is_read_only: bool
) -> None:
    """Mount a block device unless it is already mounted, formatting it first if it is blank.

    `is_read_only` only forbids formatting: all mounts of a device share the read-only flag, so the
    container runtime sets it per container instead. Raises `DecubeError` and `OSError`.
    """
    if is_mount_point(target):
        return
    with _DEVICE_LOCK:
        if not _probe_device_with_blkid(device.path):
            if is_read_only or "ro" in device.options:
                raise PodConfigError(f"{device.path} has no filesystem, and is read-only")
            filesystem = device.filesystem or _FILESYSTEM_DEFAULT
            # No blocks are reserved for root: the volume's size is its pod's to use.
            options = ("-m0",) if filesystem.startswith("ext") else ()
            _run_program_or_raise(f"mkfs.{filesystem}", *options, device.path)
    target.mkdir(parents=True, exist_ok=True)
    mount_options = ",".join(("defaults", *device.options))
    _run_program_or_raise(
        "mount", "-t", device.filesystem or "auto", "-o", mount_options, device.path, target
    )


def grow_filesystem(device: MountableBlockDevice, target: Path) -> None:
    """Grow a mounted filesystem to the size of its device. Raises `DecubeError` and `OSError`."""
    match filesystem := _probe_device_with_blkid(device.path).get("TYPE"):
        case "ext3" | "ext4":
            _run_program_or_raise("resize2fs", device.path)
        case "xfs":
            _run_program_or_raise("xfs_growfs", "-d", target)
        case "btrfs":
            _run_program_or_raise("btrfs", "filesystem", "resize", "max", target)
        case _:
            raise PodConfigError(f"the filesystem {filesystem} of {device.path} cannot be grown")


def _probe_device_with_blkid(device: Path) -> dict[str, str]:
    """Return what `blkid` finds on a device, such as `TYPE` or `PTTYPE`."""
    with device.open("rb") as file:  # `blkid` reports an unreadable device as blank.
        file.read(_PROBED_BYTES)
    done = _run_system_program("blkid", "--probe", "--output", "export", device)
    if done.returncode == _BLKID_NOTHING_FOUND and not done.stderr:
        return {}
    _raise_if_program_failed(done)
    values = dict(line.partition("=")[::2] for line in done.stdout.splitlines())
    # A blank partition has values too, about its entry in the table of its disk.
    return {name: values[name] for name in ("TYPE", "PTTYPE") if name in values}


def _run_program_or_raise(program: str, *arguments: str | Path) -> None:
    _raise_if_program_failed(_run_system_program(program, *arguments))


def _run_system_program(program: str, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
    if "/" in program or (path := find_system_program(program)) is None:
        raise PodConfigError(f"this node has no {program}: install it there")
    return subprocess.run(  # noqa: S603 - no shell
        [path, *arguments],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        errors="replace",
        check=False,
    )


def _raise_if_program_failed(done: subprocess.CompletedProcess[str]) -> None:
    if done.returncode:
        reason = " ".join(done.stderr.split()) or f"exit code {done.returncode}"
        raise Unavailable(f"{done.args[0]} failed: {reason}")
