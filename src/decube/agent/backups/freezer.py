"""Freezes the cgroups of pods for a limited time.

Three things end a pause: the process of `thaw_guard.py`, which outlives the agent; the agent, if
that process is killed; and the next agent, from a file, if both are.
"""

from __future__ import annotations

import asyncio
import sys
import time
from asyncio.subprocess import PIPE
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.agent.backups import thaw_guard
from decube.cri.cgroups import PodCgroup, is_cgroup_v2
from decube.kit.errors import Internal

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence

_CGROUPS: Final = Path("/sys/fs/cgroup")
_GUARD_S_MAX: Final = 30.0
"""The longest wait for the guard's start and for its exit."""
_pauses: dict[Path, asyncio.Event] = {}
"""By the file of each cgroup that has a pause, the end of that pause."""


def find_freezer(pod_uid: str) -> Path | None:
    """Return the file that freezes all containers of a pod, also future ones, if it has any."""
    pattern = "{}/cgroup.freeze" if is_cgroup_v2() else "freezer/{}/freezer.state"
    files = (_CGROUPS / pattern.format(path) for path in PodCgroup(pod_uid).paths())
    return next(filter(Path.exists, files), None)


def thaw_leftovers(directory: Path) -> None:
    """End the pauses of an agent that was killed together with its guards."""
    for record in directory.glob("*"):
        thaw_guard.thaw([Path(line) for line in record.read_text().splitlines()])
        record.unlink()


class Freezer:
    """One pause of some cgroups. `pause_s` is its length, once it has ended."""

    def __init__(self, guard: asyncio.subprocess.Process, files: Sequence[Path]) -> None:
        self._guard, self._files = guard, list(files)
        self._began_s: float | None = None
        self._is_held: bool | None = None
        self.pause_s = 0.0

    async def freeze(self) -> bool:
        """Return whether all processes have stopped within the limit."""
        self._began_s = time.monotonic()
        if self._guard.stdin is not None and self._guard.returncode is None:
            self._guard.stdin.write(b".")
        if (words := await self.read_words()) != ["frozen"]:
            self._end(words)
        return self._is_held is None

    async def thaw(self) -> bool:
        """End the pause, and return whether it has lasted until now."""
        if self._guard.stdin is not None:
            self._guard.stdin.close()
        if self._is_held is None:
            words = await self.read_words()
            self._end(await self.read_words() if words == ["frozen"] else words)
        return bool(self._is_held)

    async def read_words(self) -> list[str]:
        """Return the guard's next line, which is empty if it has died."""
        stream = self._guard.stdout
        return (await stream.readline()).decode().split() if stream else []

    async def thaw_after_exit(self) -> None:
        """Wait for the guard's exit, and do its work if it was killed."""
        if await self._guard.wait():
            thaw_guard.thaw(self._files)

    def _end(self, words: list[str]) -> None:
        self._is_held = words[:1] == ["held"]
        if self._began_s is not None:
            self.pause_s = float(words[1]) if words else time.monotonic() - self._began_s


@asynccontextmanager
async def open_freezer(
    files: Sequence[Path], limit_s: float, directory: Path
) -> AsyncIterator[Freezer]:
    """Prepare a pause, which ends with the block at the latest. Raises `OSError`, `Internal`.

    It waits for other pauses of these cgroups, since the end of one would end the other.
    """
    while other := next((_pauses[file] for file in files if file in _pauses), None):
        await other.wait()
    has_ended = asyncio.Event()
    _pauses.update(dict.fromkeys(files, has_ended))
    try:
        async with _open_guard(files, limit_s, directory) as freezer:
            yield freezer
    finally:
        for file in files:
            _pauses.pop(file, None)
        has_ended.set()


@asynccontextmanager
async def _open_guard(
    files: Sequence[Path], limit_s: float, directory: Path
) -> AsyncIterator[Freezer]:
    guard = await asyncio.create_subprocess_exec(
        *(sys.executable, "-I", "-S", thaw_guard.__file__, str(limit_s), *map(str, files)),
        stdin=PIPE,
        stdout=PIPE,
        start_new_session=True,
    )
    freezer, record = Freezer(guard, files), directory / str(guard.pid)
    exiting = asyncio.create_task(freezer.thaw_after_exit(), name="thaw-guard")
    try:
        directory.mkdir(exist_ok=True)  # noqa: ASYNC240 - no data, no sync
        record.write_text("\n".join(map(str, files)))
        if await asyncio.wait_for(freezer.read_words(), _GUARD_S_MAX) != ["ready"]:
            raise Internal("cannot start the process that ends the pause of its pods")
        yield freezer
    finally:
        if guard.stdin is not None:
            guard.stdin.close()
        try:
            await asyncio.wait([exiting], timeout=_GUARD_S_MAX)
        finally:
            exiting.cancel()
            with suppress(ProcessLookupError):
                guard.kill()
            thaw_guard.thaw(list(files))
            record.unlink(missing_ok=True)
