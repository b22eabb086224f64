"""Where containerd keeps the files of a container that exists, whether it runs or not."""

from __future__ import annotations

import json
import posixpath
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from decube.kit.errors import Unimplemented
from decube.kit.process.subprocesses import run_program

if TYPE_CHECKING:
    from collections.abc import Mapping


class ContainerFiles(NamedTuple):
    """The host path of each bind mount by its path in the container, and the root's snapshot."""

    mounts: dict[str, Path]
    snapshotter: str
    snapshot: str
    user: tuple[int, int] = (0, 0)
    """The uid and gid of its process."""
    image: str = ""


class RootMount(NamedTuple):
    """The arguments of `mount` for a container's root file system."""

    filesystem: str
    source: str
    options: list[str]


def parse_container_files(info: Mapping[str, str]) -> ContainerFiles:
    """Parse the `info` of a verbose container status. Other runtimes have no snapshot in it."""
    details = json.loads(info.get("info") or "{}")
    mounts = {
        posixpath.normpath("/" + mount["destination"].lstrip("/")): Path(mount["source"])
        for mount in (details.get("runtimeSpec") or {}).get("mounts") or ()
        if mount.get("type") == "bind"
    }
    user = ((details.get("runtimeSpec") or {}).get("process") or {}).get("user") or {}
    return ContainerFiles(
        mounts,
        details.get("snapshotter", ""),
        details.get("snapshotKey", ""),
        (user.get("uid", 0), user.get("gid", 0)),
        ((details.get("config") or {}).get("image") or {}).get("image", ""),
    )


async def find_root_mount(socket: Path, files: ContainerFiles) -> RootMount:
    """Ask containerd how a container's root is mounted. Raises `DecubeError`."""
    if not files.snapshot:
        raise Unimplemented("only containerd lets the agent read the files of a container")
    ctr = ("ctr", "--address", str(socket), "--namespace", "k8s.io", "snapshots")
    output = await run_program(
        *ctr, "--snapshotter", files.snapshotter, "mounts", "/root", files.snapshot
    )
    match output.split():
        case ["mount", "-t", filesystem, source, _, "-o", options]:
            return RootMount(filesystem, source, options.split(","))
    raise Unimplemented(f"the agent cannot mount the snapshots of {files.snapshotter}")
