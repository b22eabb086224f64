"""What a backup needs of a way to keep a volume as it was at one instant.

    prepare ... refresh -> [pods frozen, if `needs_pause`: capture] -> read -> ... -> close

`file_capture.py` does it with copies of files, and `snapshot_capture.py` for a disk image.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from decube.kit.errors import Conflict

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence
    from pathlib import Path

    Confine = Callable[[], None]
    """A `preexec_fn` that gives a process the captured files, and no others."""


class Disturbed(Conflict):
    """The volume was written when it must not be. Another attempt is more careful."""


class TooSlow(Conflict):
    """The pause has reached its limit."""


class VolumeCapture(Protocol):
    """One volume during one backup. The methods raise `DecubeError` and `OSError`."""

    @property
    def needs_pause(self) -> bool:
        """Whether its writers must be frozen during `capture`."""

    @property
    def expected_pause_s(self) -> float:
        """About how long `capture` is going to take."""

    @property
    def copied_bytes(self) -> int:
        """The disk space that it has taken."""

    async def prepare(self, writers: Sequence[Path]) -> None:
        """Do what is possible while the processes in the cgroups of `writers` run."""

    async def refresh(self) -> None:
        """Make up for the time since `prepare`, in which other volumes were prepared."""

    async def capture(self, deadline_s: float | None) -> None:
        """Keep the present state. There is a monotonic deadline if the writers are frozen."""

    async def read[T](self, reader: Callable[[Confine], Awaitable[T]]) -> T:
        """Let `reader` read that state. Raises `Disturbed` if it may have seen another."""

    async def close(self) -> None:
        """Free its disk space."""
