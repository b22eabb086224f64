"""Opens a directory of a container as root, without following a link out of the container.

All functions block, and raise `OSError`.
"""

from __future__ import annotations

import ctypes
import errno
import os
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.mounts import unmount
from decube.kit.process.libc import LIBC, check_libc_result

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.cri.container_files import RootMount

OPEN_DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_READ_ONLY: Final = 0x1 | 0x2 | 0x4 | 0x8  # also without set-user-ID, devices and programs
_LINKS_MAX: Final = 40
_OPTIONS_OF_WRITERS: Final = ("workdir", "upperdir", "lowerdir", "index", "volatile", "rw")


class Source(NamedTuple):
    """A `path` below the directory `top`. With `root`, that is first mounted at `top`.

    A source that `is_disposable` is `top` itself, and would be deleted with its pod.
    """

    top: Path
    path: str
    root: RootMount | None = None
    is_disposable: bool = False

    @contextmanager
    def opened(self) -> Iterator[Path | None]:
        """Yield a name of the directory that no pod can redirect, or None if there is none."""
        with ExitStack() as stack:
            top = self.top if self.root is None else _mount(self.root, self.top, stack)
            descriptor = _open_below(top, self.path, stack)
            yield None if descriptor is None else Path(f"/proc/self/fd/{descriptor}")


def _mount(root: RootMount, target: Path, stack: ExitStack) -> Path:
    """Return a directory with a container's root file system, which is mounted read-only."""
    if root.filesystem == "bind":
        return Path(root.source)
    named = {option.partition("=")[0]: option.partition("=")[2] for option in root.options}
    options = [item for item in root.options if item.partition("=")[0] not in _OPTIONS_OF_WRITERS]
    if root.filesystem == "overlay":
        layers = [named["upperdir"], *named["lowerdir"].split(":")]
        # With their full names, a few dozen layers would exceed the one page of options.
        common = os.path.commonpath(layers)
        descriptor = os.open(common, os.O_PATH | os.O_CLOEXEC)
        stack.callback(os.close, descriptor)
        short = (f"/proc/self/fd/{descriptor}{layer.removeprefix(common)}" for layer in layers)
        options += ["index=off", f"lowerdir={':'.join(short)}"]
    unmount(target)  # that of a killed agent
    target.mkdir(mode=0o700, parents=True, exist_ok=True)
    arguments = map(os.fsencode, (root.source, str(target), root.filesystem))
    data = os.fsencode(",".join(options))
    check_libc_result(LIBC.mount(*arguments, ctypes.c_ulong(_READ_ONLY), data), target)
    stack.callback(unmount, target)
    return target


def _open_below(top: Path, path: str, stack: ExitStack) -> int | None:
    """Open a directory as a process whose root is `top` would."""
    try:
        opened = [os.open(top.resolve(), OPEN_DIRECTORY)]
    except FileNotFoundError:
        return None
    stack.callback(os.close, opened[0])
    names, links = path.split("/")[::-1], 0
    while names:
        if (name := names.pop()) == "..":
            opened = opened[:-1] or opened
        elif name not in ("", "."):
            try:
                opened.append(os.open(name, OPEN_DIRECTORY, dir_fd=opened[-1]))
                stack.callback(os.close, opened[-1])
            except FileNotFoundError:
                return None
            except NotADirectoryError:
                if (link := _read_link(opened[-1], name)) is None:
                    return None
                if (links := links + 1) > _LINKS_MAX:
                    raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), path) from None
                opened = opened[:1] if link.startswith("/") else opened
                names += link.split("/")[::-1]
    return opened[-1]


def _read_link(directory: int, name: str) -> str | None:
    try:
        return os.readlink(name, dir_fd=directory)
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        return None  # It is a file.
