"""Changes a group of copies from one round to the next, completely or not at all.

In the agent's data directory, `replicas/VOLUME/` has the `record.json` of a complete copy, and one
file `ROUND.NUMBER` with the changes of each pass. A round has these steps:

    write the passes -> write each `next.json` -> rename each to `record.json` -> replay the passes

The first rename commits it. After a crash, `recover` completes the renames and the replay, or else
deletes the passes. A copy without a record has nothing to lose, and gets its changes directly.
All methods block, and raise `OSError`.
"""

from __future__ import annotations

import errno
import os
import time
from contextlib import ExitStack, closing, suppress
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Final, override

import msgspec
from msgspec.structs import replace

from decube.agent.backups.tree_changes import Change, HardLink, Leave, Remove, Special
from decube.agent.backups.tree_receiver import TreeReceiver
from decube.kit.clock import SystemClock
from decube.kit.files import replace_file_durably, sync_directory

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from decube.replicas.protocol import CopiedVolume

_RECORD, _NEXT = "record.json", "next.json"
_CHANGES: Final = msgspec.msgpack.Decoder(list[Change])
_SYNCED_FILES_MAX: Final = 100
"""Beyond this, syncing the whole file system is faster, although it delays other pods."""


class NodeTime(msgspec.Struct, frozen=True):
    """A moment on this node. Until it reboots, no change of its clock falsifies the age."""

    time: datetime
    boot_id: str
    uptime_s: float

    @classmethod
    def now(cls) -> NodeTime:
        """Return the present moment."""
        boot_id = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
        return cls(SystemClock().now(), boot_id, time.clock_gettime(time.CLOCK_BOOTTIME))

    def age_s(self, now: NodeTime) -> float:
        """Return the seconds until a later moment."""
        if now.boot_id == self.boot_id:
            return now.uptime_s - self.uptime_s
        return max((now.time - self.time).total_seconds(), now.uptime_s)


class CopyRecord(msgspec.Struct, frozen=True):
    """Says that a copy, with the passes of this round, equals the volume `source` at an instant."""

    copy_id: str
    source: str
    round: str
    instant: NodeTime
    is_sealed: bool = False


def read_record(root: Path, volume: CopiedVolume, name: str = _RECORD) -> CopyRecord | None:
    """Return the record of a copy. One from its time as another copy does not count."""
    try:
        record = msgspec.json.decode((root / volume.copy / name).read_bytes(), type=CopyRecord)
    except FileNotFoundError, msgspec.DecodeError:
        return None
    return record if record.copy_id == volume.copy_id else None


def common_record(root: Path, volumes: Sequence[CopiedVolume]) -> CopyRecord | None:
    """Return a record of the copies if all have the same instant of their present sources."""
    records = [read_record(root, volume) for volume in volumes]
    rounds = {
        record.round if record and record.source == volume.source else ""
        for volume, record in zip(volumes, records, strict=True)
    }
    return records[0] if len(rounds) == 1 and "" not in rounds else None


class CopyJournal:
    """The copies of one group, with their top directories. It needs them for itself."""

    def __init__(
        self,
        root: Path,
        tops: Mapping[CopiedVolume, Path],
        enlarge: Callable[[CopiedVolume], bool] = lambda _: False,
    ) -> None:
        """`enlarge` is called for a copy that is full, and returns whether it has gained space."""
        self._root, self._tops, self._enlarge = root, dict(tops), enlarge
        self._complete: set[CopiedVolume] = set()
        self._pass = ExitStack()
        self._outputs: dict[CopiedVolume, BinaryIO | _Replayer] = {}
        self._passes = 0
        self.pending_bytes = 0
        """The size of the passes that are not replayed yet."""

    def recover(self) -> None:
        """Finish a committed round, and delete the rest of any other."""
        records = (read_record(self._root, volume) for volume in self._tops)
        committed = {record.round for record in records if record}
        for volume in self._tops:
            (directory := self._root / volume.copy).mkdir(mode=0o700, parents=True, exist_ok=True)
            if (new := read_record(self._root, volume, _NEXT)) and new.round in committed:
                (directory / _NEXT).replace(directory / _RECORD)
                sync_directory(directory)
        for volume in self._tops:
            self._replay(volume)
        self.pending_bytes = 0

    def add(self, volume: CopiedVolume, round_id: str, data: bytes) -> None:
        """Take the next encoded changes of a pass."""
        if (output := self._outputs.get(volume)) is None:
            output = self._outputs[volume] = self._open_output(volume, round_id)
        if isinstance(output, _Replayer):
            try:
                output.apply(_decode(data))
            except OSError as error:
                if error.errno == errno.ENOSPC:
                    self._enlarge(volume)  # for the next session
                raise
        else:
            self.pending_bytes += output.write(len(data).to_bytes(4) + data)

    def end_pass(self) -> None:
        """Make the pass durable."""
        with self._pass:
            while self._outputs:
                if isinstance(output := self._outputs.popitem()[1], _Replayer):
                    output.end_pass()
                else:
                    output.flush()
                    os.fdatasync(output.fileno())
        self._passes += 1

    def commit(self, round_id: str, instant: NodeTime) -> None:
        """Let the copies have the passes of a round."""
        for volume in self._tops:
            record = CopyRecord(volume.copy_id, volume.source, round_id, instant)
            replace_file_durably(self._root / volume.copy / _NEXT, msgspec.json.encode(record))
        directory = self._root / next(iter(self._tops)).copy
        (directory / _NEXT).replace(directory / _RECORD)
        sync_directory(directory)
        self.recover()

    def seal(self) -> None:
        """Record that the copies take no further round."""
        for volume in self._tops:
            if record := read_record(self._root, volume):
                sealed = msgspec.json.encode(replace(record, is_sealed=True))
                replace_file_durably(self._root / volume.copy / _RECORD, sealed)

    def close(self) -> None:
        """Abandon the pass."""
        self._outputs = {}
        with suppress(OSError):  # A full disk rejects the buffer again.
            self._pass.close()

    def _open_output(self, volume: CopiedVolume, round_id: str) -> BinaryIO | _Replayer:
        if volume not in self._complete:
            return self._pass.enter_context(closing(_Replayer(self._tops[volume])))
        path = self._root / volume.copy / f"{round_id}.{self._passes:012}"
        return self._pass.enter_context(path.open("wb"))

    def _replay(self, volume: CopiedVolume) -> None:
        directory, record = self._root / volume.copy, read_record(self._root, volume)
        self._complete.discard(volume)
        for path in sorted(directory.iterdir()):
            if record and path.name == _RECORD:
                continue
            if record and path.stem == record.round:
                self._replay_pass(volume, path)
            path.unlink()
            sync_directory(directory)  # A pass must not be replayed after its successor.
        if record:
            self._complete.add(volume)

    def _replay_pass(self, volume: CopiedVolume, path: Path) -> None:
        try:
            with path.open("rb") as file, closing(_Replayer(self._tops[volume])) as replayer:
                while length := int.from_bytes(file.read(4)):
                    replayer.apply(_decode(file.read(length)))
                replayer.end_pass()
        except OSError as error:
            if error.errno == errno.ENOSPC and self._enlarge(volume):
                self._replay_pass(volume, path)
                return
            if error.errno not in (errno.ENOSPC, errno.EDQUOT, errno.EMFILE, errno.ENOMEM):
                (path.parent / _RECORD).unlink()  # It would fail again, so the copy starts anew.
                sync_directory(path.parent)
            raise


class _Replayer(TreeReceiver):
    """Applies one pass, also to a copy that has a part of it."""

    def __init__(self, top: Path) -> None:
        super().__init__(top)
        self._left = 0
        self.begin_pass()

    @override
    def apply(self, changes: Iterable[Change]) -> None:
        try:
            for change in changes:
                self._apply(change)
        except (ValueError, OverflowError) as error:
            raise OSError(errno.EPROTO, f"a change is invalid: {error}") from error

    @override
    def end_pass(self) -> None:
        if self._open or self._left > _SYNCED_FILES_MAX:
            super().end_pass()

    def _apply(self, change: Change) -> None:
        if isinstance(change, Remove | Special | HardLink):
            with suppress(FileNotFoundError):
                super().apply([Remove(change.name)])
        self._left += isinstance(change, Leave)
        if isinstance(change, Leave) and self._open and self._left <= _SYNCED_FILES_MAX:
            left = os.dup(self.current)
            try:
                super().apply([change])
                os.fsync(left)
            finally:
                os.close(left)
        elif not isinstance(change, Remove):
            super().apply([change])


def _decode(data: bytes) -> list[Change]:
    try:
        return _CHANGES.decode(data)
    except msgspec.DecodeError as error:
        raise OSError(errno.EPROTO, f"a change is invalid: {error}") from error
