"""What the description of a volume in a pod says about its source."""

from __future__ import annotations

import os
import posixpath
import stat
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.agent.references import NotConfigured
from decube.parts.orchestrator.agent.runtime.cri_config import expand
from decube.parts.orchestrator.agent.volumes.projected import KINDS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from decube.containers.types import Mount
    from decube.parts.orchestrator.model.metadata import Object
_CHECKS: Final[dict[str, Callable[[int], bool]]] = {
    "Directory": stat.S_ISDIR,
    "DirectoryOrCreate": stat.S_ISDIR,
    "File": stat.S_ISREG,
    "FileOrCreate": stat.S_ISREG,
    "Socket": stat.S_ISSOCK,
    "CharDevice": stat.S_ISCHR,
    "BlockDevice": stat.S_ISBLK,
}


def claim_of(pod: Object, volume: Object) -> str:
    """Return the name of the claim that a volume stands for, "" if it is of another kind."""
    if "ephemeral" in volume:
        return f"{pod['metadata']['name']}-{volume['name']}"
    name: str = volume.get("persistentVolumeClaim", {}).get("claimName", "")
    return name


def has_contents(volume: Object) -> bool:
    """Return whether the agent writes the files of a volume."""
    return any(kind in volume for kind in KINDS)


def is_read_only(volume: Object) -> bool:
    """Return whether a pod must not change a volume."""
    source = volume.get("persistentVolumeClaim") or volume.get("csi") or {}
    return bool(source.get("readOnly")) or has_contents(volume)


def part_of(mount: Object, environment: Mapping[str, str]) -> str:
    """Return which part of its volume a mount has, "" for all. Raises `NotConfigured`."""
    if not (expression := mount.get("subPathExpr")):
        return str(mount.get("subPath", ""))
    # Without this, pods that should each have a directory would share one.
    part = expand(expression, {name: value for name, value in environment.items() if value})
    if "$(" in part and "$$" not in expression:
        raise NotConfigured(f"subPathExpr {expression} needs a variable that has no value")
    return part


def inside(source: Path, part: str) -> Path:
    """Return a part of a volume. Links in the volume must not lead out of it."""
    if not part:
        return source
    root = source.resolve()
    path = (root / part).resolve()
    if not path.is_relative_to(root):
        raise NotConfigured(f"the path {part} leads out of its volume")
    # Users that may write to the volume may also write to its parts.
    mode = stat.S_IMODE(root.stat().st_mode)
    for place in reversed((path, *path.parents)):
        if not place.exists():
            place.mkdir(exist_ok=True)
            place.chmod(mode)
    return path


def make_places(outer: Mount, mounts: Iterable[Mount]) -> None:
    """Create the places of the mounts inside a read-only one, where the runtime cannot."""
    root = PurePosixPath(posixpath.normpath(f"/{outer.path.lstrip('/')}"))
    for mount in mounts:
        path = PurePosixPath(posixpath.normpath(f"/{mount.path.lstrip('/')}"))
        if root not in path.parents:
            continue
        place = Path(outer.source, path.relative_to(root))
        if not os.path.lexists(place):
            place.parent.mkdir(parents=True, exist_ok=True)
            if Path(mount.source).is_dir():
                place.mkdir()
            else:
                place.touch()


def prepare_path(wanted: Object) -> None:
    """Create what a pod wants, or check that it is there. Raises `NotConfigured`."""
    path, kind = Path(str(wanted["path"])), wanted.get("type", "")
    if not kind:
        # As other runtimes do, a missing directory is created.
        if not path.exists():
            path.mkdir(parents=True)
        return
    if not path.exists():
        if kind == "DirectoryOrCreate":
            path.mkdir(mode=0o755, parents=True)
        elif kind == "FileOrCreate":
            path.touch(mode=0o644)
    if not path.exists() or not _CHECKS[kind](path.stat().st_mode):
        raise NotConfigured(f"hostPath type check failed: {path} is not a {kind}")
