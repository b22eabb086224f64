"""Where runs are stored, and how a server changes many of them in one transaction.

Each change is a nested transaction that compares the run's revision, so it succeeds or fails alone.
A run below a limit also takes one of the limit's slots, a key that must be absent. So a limit holds
for all servers.
A change is computed from this server's copy first. If that is old, the store answers with the
current version, and the change is computed again.
"""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING, Final, NamedTuple, TypeVar

import msgspec

from decube.kit.errors import Conflict, DecubeError, NotFound, Unavailable
from decube.objects.codec import Codec
from decube.objects.kind import ROOT, Kind
from decube.parts.jobs.runs.ids import check_run_id
from decube.parts.jobs.runs.outbox import outbox_writes
from decube.parts.jobs.runs.states import is_finished
from decube.parts.jobs.runs.types import Run
from decube.store.limits import REQUEST_BYTES_MAX
from decube.store.types import (
    Compare,
    CompareOperator,
    CompareTarget,
    Delete,
    KeyRange,
    Put,
    RangeRequest,
    RangeResult,
    Txn,
    TxnResult,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

    from decube.model.names import Name
    from decube.objects.unreadable import UnreadableRows
    from decube.parts.jobs.runs.types import RunSpec
    from decube.store.protocol import Store
    from decube.store.types import KeyValue, Operation

_ATTEMPTS_MAX: Final = 8
SLOTS: Final = f"{ROOT}run-slots/".encode()
T = TypeVar("T")
BATCH_MAX: Final = 100
"""Changes in one transaction. etcd allows 128 operations, of which nested ones take a part."""
BATCH_BYTES_MAX: Final = REQUEST_BYTES_MAX * 2 // 3
"""Values in one transaction. The rest is for their keys and conditions."""


def _check(run: Run) -> None:
    """Accept all: the functions of `states` make runs."""


RUNS: Final = Kind("runs", "run", Run, _check, is_namespaced=False, check_name=check_run_id)
FINISHED: Final = Kind(
    "finished-runs", "run", Run, _check, is_namespaced=False, check_name=check_run_id
)


class SlotTaken(Conflict):
    """The run could not be assigned, because another one took its place below a limit."""


class ConditionFailed(Conflict):
    """The runs did not change, because a condition for all of them does not hold."""


class Change(NamedTuple):
    """A pure function of a run, which returns the run it got to change nothing.

    It may raise a `DecubeError`, which is then the result for this run.
    """

    run_id: str
    apply: Callable[[Run], Run]


class RunRows:
    """The stored runs."""

    def __init__(self, store: Store, unreadable: UnreadableRows) -> None:
        self.store = store
        self.codec = Codec(RUNS, unreadable)
        self._finished = Codec(FINISHED, unreadable)

    async def get(self, run_id: str) -> Run:
        """Read a run, finished or not. Raises `Invalid`, `NotFound` and `Corrupt`."""
        check_run_id(run_id)
        reads = (_read(RUNS, run_id), _read(FINISHED, run_id))
        answer = await self.store.txn(Txn(success=reads))
        for codec, found in zip((self.codec, self._finished), answer.results, strict=True):
            if isinstance(found, RangeResult) and found.kvs:
                return codec.decode(found.kvs[0])
        raise NotFound(f"run {run_id} not found")

    async def create(self, run: Run) -> None:
        """Store a run, unless one with its id exists."""
        key, finished = (
            kind.key(run.metadata.namespace, run.metadata.name) for kind in (RUNS, FINISHED)
        )
        put = Put(key, self.codec.encode(run))
        await self.store.txn(Txn(compares=(is_absent(key), is_absent(finished)), success=(put,)))

    async def change(self, change: Change, known: KeyValue | None = None) -> Run:
        """Change one run. Raises what the change raises, and `NotFound`."""
        (result,) = await self.change_all([(change, known)])
        if isinstance(result, DecubeError):
            raise result
        return result

    async def change_all(
        self,
        changes: Sequence[tuple[Change, KeyValue | None]],
        condition: Compare | None = None,
    ) -> list[Run | DecubeError]:
        """Change runs, each at most once, and return the new versions or errors in their order.

        Each comes with the row as this server knows it, None if it knows none. The result for a run
        that has finished is the finished run, if the change leaves it as it is. Raises
        `ConditionFailed` if there is a condition that does not hold.
        """
        results: list[Run | DecubeError | None] = [None] * len(changes)
        rows = {place: known for place, (_, known) in enumerate(changes)}
        for _ in range(_ATTEMPTS_MAX):
            await self._read_missing(changes, rows, results)
            writes: list[tuple[int, Run, Txn]] = []
            for place, row in list(rows.items()):
                if row is None:
                    continue
                change, known = changes[place]
                try:
                    before = self.codec.decode(row)
                    after = change.apply(before)
                except DecubeError as error:
                    if row is known:
                        rows[place] = None  # this server's copy may be old
                    else:
                        results[place] = error
                        del rows[place]
                    continue
                if after is before and row is not known:
                    results[place] = after
                    del rows[place]
                elif after is before:
                    rows[place] = None
                else:
                    writes.append((place, after, self._write(row, before, after)))
            await self._apply(writes, rows, results, () if condition is None else (condition,))
            if not rows:
                break
        busy = Unavailable("the run was changed by others all the time: try again")
        return [busy if result is None else result for result in results]

    async def unfinished(self, run_ids: Sequence[Name]) -> list[Name]:
        """Return those of some runs that have not finished, as the store has it."""
        found = []
        for start in range(0, len(run_ids), BATCH_MAX):
            some = run_ids[start : start + BATCH_MAX]
            answer = await self.store.txn(Txn(success=tuple(_read(RUNS, one) for one in some)))
            for run_id, result in zip(some, answer.results, strict=True):
                if isinstance(result, RangeResult) and result.kvs:
                    found.append(run_id)
        return found

    async def free_slots(self) -> None:
        """Free the slots of runs that another client of the store has deleted."""
        keys = KeyRange(SLOTS, SLOTS[:-1] + b"0")
        while (page := await self.store.range(RangeRequest(range=keys, limit=BATCH_MAX))).kvs:
            for slot in page.kvs:
                run_id = slot.value.decode(errors="replace")
                name = slot.key.removeprefix(SLOTS).decode(errors="replace")
                found = (await self.store.range(_read(RUNS, run_id))).kvs
                run = self.codec.decode_or_report(found[0]) if found else None
                if found and (run is None or name in run.status.slots):
                    continue
                is_same = _is_at(slot.key, slot.mod_revision)
                deletion = Delete(KeyRange(slot.key))
                await self.store.txn(Txn(compares=(is_same,), success=(deletion,)))
            keys = KeyRange(page.kvs[-1].key + b"\0", keys.end)

    async def _apply(
        self,
        writes: Sequence[tuple[int, Run, Txn]],
        rows: dict[int, KeyValue | None],
        results: list[Run | DecubeError | None],
        conditions: tuple[Compare, ...],
    ) -> None:
        for some in in_batches(writes, lambda write: write[2]):
            nested = tuple(txn for _, _, txn in some)
            answer = await self.store.txn(Txn(compares=conditions, success=nested))
            if not answer.succeeded:
                raise ConditionFailed("a condition for these runs does not hold any more")
            for (place, after, _), result in zip(some, answer.results, strict=True):
                if not isinstance(result, TxnResult):
                    continue
                if result.succeeded:
                    results[place] = after
                    del rows[place]
                    continue
                (read,) = result.results
                found = read.kvs if isinstance(read, RangeResult) else ()
                before, rows[place] = rows[place], found[0] if found else None
                if found and before is not None and found[0].mod_revision == before.mod_revision:
                    results[place] = SlotTaken("another run is below this limit already")
                    del rows[place]

    async def _read_missing(
        self,
        changes: Sequence[tuple[Change, KeyValue | None]],
        rows: dict[int, KeyValue | None],
        results: list[Run | DecubeError | None],
    ) -> None:
        """Read the rows that this server does not know. Finished runs do not change any more."""
        missing = [place for place, row in rows.items() if row is None]
        for start in range(0, len(missing), BATCH_MAX // 2):
            places = missing[start : start + BATCH_MAX // 2]
            ids = [changes[place][0].run_id for place in places]
            reads = [_read(kind, run_id) for run_id in ids for kind in (RUNS, FINISHED)]
            answer = await self.store.txn(Txn(success=tuple(reads)))
            found = [one.kvs if isinstance(one, RangeResult) else () for one in answer.results]
            for place, current, finished in zip(places, found[::2], found[1::2], strict=True):
                if current:
                    rows[place] = current[0]
                    continue
                results[place] = self._finished_result(changes[place][0], finished)
                del rows[place]

    def _finished_result(self, change: Change, finished: tuple[KeyValue, ...]) -> Run | DecubeError:
        if not finished:
            return NotFound(f"run {change.run_id} not found")
        try:
            run = self._finished.decode(finished[0])
            changed = change.apply(run)
        except DecubeError as error:
            return error
        return run if changed is run else Conflict(f"run {change.run_id} has finished")

    def _write(self, row: KeyValue, before: Run, after: Run) -> Txn:
        """Return the transaction that stores a new version, or moves a finished run."""
        value = self.codec.encode_change(row, before, after)
        success: tuple[Operation, ...] = (Put(row.key, value),)
        if is_finished(after):
            key = FINISHED.key(after.metadata.namespace, after.metadata.name)
            success = (Delete(KeyRange(row.key)), Put(key, value), *outbox_writes(after))
        keys = KeyRange(row.key)
        compares = [_is_at(row.key, row.mod_revision)]
        old, new = before.status.slots, after.status.slots
        if old != new:
            taken = [_slot_key(slot) for slot in new if slot not in old]
            compares += [is_absent(key) for key in taken]
            left = [_slot_key(slot) for slot in old if slot not in new]
            success += tuple(Delete(KeyRange(key)) for key in left)
            success += tuple(Put(key, after.metadata.name.encode()) for key in taken)
        return Txn(compares=tuple(compares), success=success, failure=(RangeRequest(range=keys),))


def idempotency_key(spec: RunSpec) -> bytes:
    """Return the key that has the id of the run with this idempotency key."""
    text = msgspec.json.encode((spec.user, spec.job, spec.idempotency_key))
    return f"{ROOT}run-keys/{hashlib.sha256(text).hexdigest()}".encode()


def is_absent(key: bytes) -> Compare:
    """Return the condition that a key does not exist."""
    return _is_at(key, 0)


def _is_at(key: bytes, revision: int) -> Compare:
    return Compare(KeyRange(key), CompareTarget.MOD_REVISION, CompareOperator.EQUAL, revision)


def _slot_key(slot: str) -> bytes:
    return SLOTS + slot.encode()


def _read(kind: Kind[Run], run_id: str) -> RangeRequest:
    return RangeRequest(range=KeyRange(kind.root.encode() + run_id.encode()))


# MERGED Groups changes of runs into transactions that a store accepts.
# MERGED
# MERGED etcd limits the number of operations in a transaction and its size. A run has its job's command, so
# MERGED a hundred of them can be larger than that.


def in_batches(changes: Iterable[T], txn_of: Callable[[T], Txn]) -> Iterator[list[T]]:
    """Yield the changes in groups. One that is too large alone is alone."""
    batch: list[T] = []
    size = 0
    for change in changes:
        writes = txn_of(change).success
        added = sum(len(write.value) for write in writes if isinstance(write, Put))
        if batch and (len(batch) == BATCH_MAX or size + added > BATCH_BYTES_MAX):
            yield batch
            batch, size = [], 0
        batch.append(change)
        size += added
    if batch:
        yield batch
