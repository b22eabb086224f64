"""Locates container logs on disk, links them for log collectors, and reads their last lines.

/var/log/pods/NAMESPACE_POD_UID/CONTAINER/ATTEMPT.log   written by the runtime
/var/log/containers/POD_NAMESPACE_CONTAINER-ID.log      a link, whose name collectors parse
"""

from __future__ import annotations

import os
from contextlib import suppress
from typing import TYPE_CHECKING, BinaryIO, Final

from decube.kube.metadata import AnyObject, name_of, namespace_of, uid_of

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from decube.cri.types import ContainerInstance

_BLOCK_BYTES: Final = 1 << 16
_LINKS_DIRECTORY: Final = "containers"
_LINK_STEM_LENGTH_MAX: Final = 255 - len(".log")


def pod_log_directory(pod: AnyObject, log_root: Path) -> Path:
    """Return the directory of a pod's logs, like the kubelet's `BuildPodLogsDirectory`."""
    return log_root / f"{namespace_of(pod)}_{name_of(pod)}_{uid_of(pod)}"


def ensure_container_log_symlinks(
    pod: AnyObject, instances: Iterable[ContainerInstance], log_root: Path
) -> None:
    """Symlink a pod's existing logs into `/var/log/containers`, like `legacyLogSymlink`."""
    links, logs = log_root.parent / _LINKS_DIRECTORY, pod_log_directory(pod, log_root).absolute()
    # Instances share a name that is cut before the id. The newest one gets it.
    for instance in sorted(instances, key=lambda instance: instance.attempt):
        log = logs / instance.name / f"{instance.attempt}.log"
        stem = f"{name_of(pod)}_{namespace_of(pod)}_{instance.name}-{instance.id}"
        link = links / f"{stem[:_LINK_STEM_LENGTH_MAX]}.log"
        with suppress(OSError):  # The pod runs without it.
            if log.exists() and not (link.exists() and link.samefile(log)):
                links.mkdir(exist_ok=True)
                link.unlink(missing_ok=True)
                link.symlink_to(log)


def remove_dangling_log_symlinks(log_root: Path) -> None:
    """Remove symlinks to deleted container logs, leaving other programs' files and links alone."""
    for link in (log_root.parent / _LINKS_DIRECTORY).glob("*.log"):
        with suppress(OSError):
            if not link.exists() and link.readlink().is_relative_to(log_root.absolute()):
                link.unlink()


def offset_of_last_lines(file: BinaryIO, lines: int | None, end: int | None = None) -> int:
    """Return where the last `lines` lines before the offset `end` start; 0 if `lines` is None."""
    if lines is None:
        return 0
    end = offset = file.seek(0, os.SEEK_END) if end is None else end
    count = -1  # The last line also ends with a newline.
    while offset > 0:
        size = min(_BLOCK_BYTES, offset)
        offset -= size
        file.seek(offset)
        block = file.read(size)
        index = len(block)
        while (index := block.rfind(b"\n", 0, index)) >= 0:
            count += 1
            if count == lines:
                return offset + index + 1
    return 0 if lines else end


def rotated_logs(log: Path) -> dict[int, Path]:
    """Return the rotated files of a container's log by their number, oldest first."""
    files = (file for file in log.parent.glob(f"{log.name}.*") if file.suffix[1:].isdecimal())
    return dict(sorted((int(file.suffix[1:]), file) for file in files))
