"""Reads runs, and updates many of them in one transaction with optimistic concurrency.

Each update is a nested transaction that compares the run's revision, so it succeeds or fails on its
own. It is first computed from this server's cached row; if that is stale, the store returns the
current row and the update is computed again.

A run with a concurrency limit also takes one of the limit's *slots*, a key that must not exist yet.
This enforces the limit across all servers.

The same transactions keep the index of runs (`index.py`). A stored run lacks a long command and its
steps (`revisions.py`): `get`, `decode` and updates add them, and `codec` does not.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

import msgspec

from decube.jobs.namespaces import namespace_of
from decube.jobs.runs.ids import validate_run_id
from decube.jobs.runs.index import index_entries, state_entry
from decube.jobs.runs.outbox import approval_writes, loss_writes, outbox_writes
from decube.jobs.runs.revisions import RevisionReader, split_revision, without_revision
from decube.jobs.runs.states import is_finished
from decube.jobs.runs.transactions import BATCH_MAX, RunWrite, in_batches, operations_of
from decube.jobs.runs.types import Run, RunSpec
from decube.kit.errors import Conflict, Corrupt, DecubeError, NotFound, Unavailable
from decube.model.metadata import ResourceVersion
from decube.objects.codec import Codec
from decube.objects.kind import ROOT, Kind
from decube.objects.objects import Companions
from decube.store.pages import read_ranges
from decube.store.types import (
    Delete,
    KeyRange,
    Put,
    RangeRequest,
    RangeResult,
    Txn,
    TxnResult,
    has_revision,
    is_absent,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.model.names import Name, Namespace
    from decube.objects.codec import UnreadableRows
    from decube.store.protocol import Store
    from decube.store.types import Compare, KeyValue, Operation

_CONFLICT_RETRIES_MAX: Final = 8
SLOTS_PREFIX: Final = f"{ROOT}run-slots/".encode()


def _accept_any(run: Run) -> None:
    """Skip the validation of a run, because only the server's own state machine writes runs."""


def _namespace_of_run(run: Run) -> Namespace:
    return namespace_of(run.spec.job)


RUNS: Final = Kind(
    "runs",
    "run",
    Run,
    _accept_any,
    is_namespaced=False,
    check_name=validate_run_id,
    namespace_of=_namespace_of_run,
)
FINISHED_RUNS: Final = Kind(
    "finished-runs",
    "run",
    Run,
    _accept_any,
    is_namespaced=False,
    check_name=validate_run_id,
    namespace_of=_namespace_of_run,
)
_PREFIX: Final = RUNS.prefix()
_FINISHED_PREFIX: Final = FINISHED_RUNS.prefix()


class SlotTaken(Conflict):
    """The run could not be assigned, because another run reached its concurrency limit first."""


class ConditionFailed(Conflict):
    """No run was updated, because the precondition of the whole transaction failed."""


class RunUpdate(msgspec.Struct, frozen=True):
    """A state transition to apply to one run.

    `apply` is pure, and returns its argument to change nothing. A `DecubeError` that it raises
    becomes the result for this run. `children` are new runs, which are created if and only if the
    change is stored. `decoded` is the run of the cached row, if the caller has it already.
    """

    run_id: str
    apply: Callable[[Run], Run]
    children: tuple[Run, ...] = ()
    decoded: Run | None = None


class _PendingWrite(msgspec.Struct, frozen=True):
    position: int
    old: Run
    new: Run
    write: RunWrite


class RunStorage:
    """Reads and updates runs. `on_change` gets both versions after each committed update."""

    def __init__(self, store: Store, unreadable: UnreadableRows) -> None:
        self.store = store
        self.codec = Codec(RUNS, unreadable)
        self._finished = Codec(FINISHED_RUNS, unreadable)
        self._revisions = RevisionReader(store, unreadable)
        self.on_change: Callable[[Run, Run], None] = lambda _old, _new: None

    async def get(self, run_id: str) -> Run:
        """Read a run, finished or not. Raises `Invalid`, `NotFound` and `Corrupt`."""
        (row,) = await self.rows([validate_run_id(run_id).encode()])
        return await self._run_of(run_id, row)

    async def rows(self, run_ids: Sequence[bytes]) -> list[KeyValue | None]:
        """Read the rows of runs, finished or not, with None for those that do not exist."""
        prefixes = (_PREFIX, _FINISHED_PREFIX)
        keys = [KeyRange(prefix + run_id) for run_id in run_ids for prefix in prefixes]
        reads = await read_ranges(self.store, [RangeRequest(range=key) for key in keys])
        return [
            next(iter(unfinished.kvs or finished.kvs), None)
            for unfinished, finished in zip(reads[::2], reads[1::2], strict=True)
        ]

    async def decode(self, row: KeyValue) -> Run:
        """Decode a stored run, with its command and steps. Raises `Corrupt`."""
        return await self._revisions.complete(self._codec_of(row).decode(row))

    def decode_or_report(self, row: KeyValue) -> Run | None:
        """Decode a run as it is stored; report it and return None if it is unreadable."""
        return self._codec_of(row).decode_or_report(row)

    def creation(self, run: Run) -> RunWrite:
        """Return the write that stores a new run, even a finished one, unless its id is taken."""
        stored, revision = split_revision(run)
        run_id, has_ended = run.metadata.name.encode(), is_finished(run)
        key, finished_key = _PREFIX + run_id, _FINISHED_PREFIX + run_id
        puts = [Put(finished_key if has_ended else key, self.codec.encode(stored))]
        puts += [Put(entry, b"") for entry in index_entries(stored, is_finished=has_ended)]
        if has_ended:
            puts += outbox_writes(run)
        txn = Txn(compares=(is_absent(key), is_absent(finished_key)), success=tuple(puts))
        return RunWrite(txn, () if revision is None else (revision,))

    async def retry_marking(self, run: Run, retry_id: str) -> Companions:
        """Return the write that marks a finished run as retried.

        Raises `Conflict` if it has got another retry since it was read.
        """
        run_id = run.metadata.name
        (row,) = await self.rows([run_id.encode()])
        old = None if row is None else self._codec_of(row).decode(row)
        if row is None or old is None or _retry_of(old) != _retry_of(run):
            raise Conflict(f"run {run_id} has just been retried or removed: look at its job's runs")
        status = msgspec.structs.replace(old.status, is_retried=True, retried_as=retry_id)
        value = self._finished.encode_change(row, old, msgspec.structs.replace(old, status=status))
        unchanged = has_revision(row.key, row.mod_revision)
        return Companions(compares=(unchanged,), writes=(Put(row.key, value),))

    async def get_all(self, run_ids: Sequence[str]) -> list[Run | DecubeError]:
        """Read runs, finished or not, and return them or their errors in order."""
        rows = await self.rows([run_id.encode() for run_id in run_ids])
        runs: list[Run | DecubeError] = []
        for run_id, row in zip(run_ids, rows, strict=True):
            try:
                runs.append(await self._run_of(run_id, row))
            except DecubeError as error:
                runs.append(error)
        return runs

    async def create(self, run: Run) -> None:
        """Store a run, unless one with its id exists."""
        await self.store.txn(Txn(success=operations_of([self.creation(run)])))

    async def update(self, update: RunUpdate, cached: KeyValue | None = None) -> Run:
        """Update one run. Raises `NotFound`, and the errors of the transition."""
        (result,) = await self.update_all([(update, cached)])
        if isinstance(result, DecubeError):
            raise result
        return result

    async def update_all(
        self,
        updates: Sequence[tuple[RunUpdate, KeyValue | None]],
        condition: Compare | None = None,
    ) -> list[Run | DecubeError]:
        """Update runs, each at most once, and return their new versions or errors in order.

        Each update comes with the run's cached row, or None. An update that leaves a finished run
        unchanged returns that run. Raises `ConditionFailed` if `condition` does not hold.
        """
        results: list[Run | DecubeError] = []
        for start in range(0, len(updates), BATCH_MAX):  # other tasks run during each commit
            results += await self._update_batch(updates[start : start + BATCH_MAX], condition)
        return results

    async def _update_batch(
        self, updates: Sequence[tuple[RunUpdate, KeyValue | None]], condition: Compare | None
    ) -> list[Run | DecubeError]:
        results: list[Run | DecubeError | None] = [None] * len(updates)
        rows = {index: cached for index, (_, cached) in enumerate(updates)}
        for _ in range(_CONFLICT_RETRIES_MAX):
            await self._read_uncached_runs(updates, rows, results)
            writes: list[_PendingWrite] = []
            for index, row in list(rows.items()):
                if row is None:
                    continue
                update, cached = updates[index]
                try:
                    old = update.decoded if row is cached else None
                    old = old or await self._complete_if_possible(self.codec.decode(row))
                    new = update.apply(old)
                except DecubeError as error:
                    if row is cached:
                        rows[index] = None  # the cached row may be stale
                    else:
                        results[index] = error
                        del rows[index]
                    continue
                if new is old and row is not cached:
                    results[index] = new
                    del rows[index]
                elif new is old:
                    rows[index] = None
                else:
                    txn = self._build_update_transaction(row, old, new)
                    write = self._with_children(txn, update.children)
                    writes.append(_PendingWrite(index, old, new, write))
            await self._commit(writes, rows, results, () if condition is None else (condition,))
            if not rows:
                break
        busy = Unavailable("the run was changed by others all the time: try again")
        return [busy if result is None else result for result in results]

    async def unfinished(self, run_ids: Sequence[Name]) -> list[Name]:
        """Return the ids of the given runs that are unfinished according to the store."""
        requests = [_run_range_request(RUNS, run_id) for run_id in run_ids]
        reads = await read_ranges(self.store, requests)
        return [run_id for run_id, read in zip(run_ids, reads, strict=True) if read.kvs]

    async def free_slots(self) -> None:
        """Free the concurrency quota held by runs that were deleted directly in the store."""
        keys = KeyRange(SLOTS_PREFIX, SLOTS_PREFIX[:-1] + b"0")
        while (page := await self.store.range(RangeRequest(range=keys, limit=BATCH_MAX))).kvs:
            for slot in page.kvs:
                run_id = slot.value.decode(errors="replace")
                name = slot.key.removeprefix(SLOTS_PREFIX).decode(errors="replace")
                rows = (await self.store.range(_run_range_request(RUNS, run_id))).kvs
                run = self.codec.decode_or_report(rows[0]) if rows else None
                if rows and (run is None or name in run.status.slots):
                    continue
                is_unchanged = has_revision(slot.key, slot.mod_revision)
                deletion = Delete(KeyRange(slot.key))
                await self.store.txn(Txn(compares=(is_unchanged,), success=(deletion,)))
            keys = KeyRange(page.kvs[-1].key + b"\0", keys.end)

    def _codec_of(self, row: KeyValue) -> Codec[Run]:
        return self.codec if row.key.startswith(_PREFIX) else self._finished

    async def _run_of(self, run_id: str, row: KeyValue | None) -> Run:
        """Decode what was read for a run. Raises `NotFound` and `Corrupt`."""
        if row is None:
            raise NotFound(f"run {run_id} not found")
        return await self._complete_if_possible(self._codec_of(row).decode(row))

    async def _commit(
        self,
        writes: Sequence[_PendingWrite],
        rows: dict[int, KeyValue | None],
        results: list[Run | DecubeError | None],
        conditions: tuple[Compare, ...],
    ) -> None:
        for batch in in_batches(writes, lambda pending: pending.write):
            nested = operations_of([pending.write for pending in batch])
            response = await self.store.txn(Txn(compares=conditions, success=nested))
            if not response.succeeded:
                raise ConditionFailed("a condition for these runs does not hold any more")
            for pending, result in zip(batch, response.results, strict=False):
                if not isinstance(result, TxnResult):
                    continue
                index = pending.position
                if result.succeeded:
                    results[index] = _at_revision(pending.new, response.revision)
                    del rows[index]
                    self.on_change(pending.old, pending.new)
                    continue
                (read,) = result.results
                current = read.kvs if isinstance(read, RangeResult) else ()
                old, rows[index] = rows[index], current[0] if current else None
                if current and old is not None and current[0].mod_revision == old.mod_revision:
                    results[index] = SlotTaken("another run is below this limit already")
                    del rows[index]

    async def _read_uncached_runs(
        self,
        updates: Sequence[tuple[RunUpdate, KeyValue | None]],
        rows: dict[int, KeyValue | None],
        results: list[Run | DecubeError | None],
    ) -> None:
        """Read the runs that are not cached from the store, and settle updates of finished ones."""
        missing = [index for index, row in rows.items() if row is None]
        if not missing:
            return
        stored = await self.rows([updates[index][0].run_id.encode() for index in missing])
        for index, row in zip(missing, stored, strict=True):
            if row is not None and row.key.startswith(_PREFIX):
                rows[index] = row
            else:
                results[index] = await self._result_for_finished_run(updates[index][0], row)
                del rows[index]

    async def _result_for_finished_run(
        self, update: RunUpdate, row: KeyValue | None
    ) -> Run | DecubeError:
        try:
            run = await self._run_of(update.run_id, row)
            changed = update.apply(run)
        except DecubeError as error:
            return error
        return run if changed is run else Conflict(f"run {update.run_id} has finished")

    def _with_children(self, txn: Txn, children: Sequence[Run]) -> RunWrite:
        """Add the creation of runs to the transaction that updates their parent."""
        if not children:
            return RunWrite(txn)
        parts = [RunWrite(txn), *map(self.creation, children)]
        combined = Txn(
            compares=tuple(compare for part in parts for compare in part.txn.compares),
            success=tuple(operation for part in parts for operation in part.txn.success),
            failure=txn.failure,
        )
        return RunWrite(combined, tuple(put for part in parts for put in part.revisions))

    async def _complete_if_possible(self, run: Run) -> Run:
        """Add a run's command and steps. One that has lost them can still be read and cancelled."""
        try:
            return await self._revisions.complete(run) if run.spec.revision else run
        except Corrupt:
            return run

    def _build_update_transaction(self, row: KeyValue, old: Run, new: Run) -> Txn:
        """Return the transaction that stores an updated run, under a new key if it has finished."""
        value = self.codec.encode_change(row, without_revision(old), without_revision(new))
        keys = KeyRange(row.key)
        success: tuple[Operation, ...] = (Put(row.key, value),)
        if is_finished(new):
            key = _FINISHED_PREFIX + new.metadata.name.encode()
            entry = Put(state_entry(new), b"")
            success = (Delete(keys), Put(key, value), entry, *outbox_writes(new))
        elif new.status.steps:
            success += approval_writes(old, new)
        elif new.status.lost_at != old.status.lost_at:
            success += loss_writes(new)
        compares = [has_revision(row.key, row.mod_revision)]
        old_slots, new_slots = old.status.slots, new.status.slots
        if old_slots != new_slots:
            taken = [_concurrency_slot_key(slot) for slot in new_slots if slot not in old_slots]
            compares += [is_absent(key) for key in taken]
            released = [_concurrency_slot_key(slot) for slot in old_slots if slot not in new_slots]
            success += tuple(Delete(KeyRange(key)) for key in released)
            success += tuple(Put(key, new.metadata.name.encode()) for key in taken)
        return Txn(compares=tuple(compares), success=success, failure=(RangeRequest(range=keys),))


def idempotency_key(spec: RunSpec) -> bytes:
    """Return the store key that maps a run's idempotency key to its id."""
    text = msgspec.json.encode((spec.user, spec.job, spec.idempotency_key))
    return f"{ROOT}run-keys/{hashlib.sha256(text).hexdigest()}".encode()


def _retry_of(run: Run) -> tuple[bool, str]:
    return run.status.is_retried, run.status.retried_as


def _concurrency_slot_key(slot: str) -> bytes:
    return SLOTS_PREFIX + slot.encode()


def _run_range_request(kind: Kind[Run], run_id: str) -> RangeRequest:
    return RangeRequest(range=KeyRange(kind.root.encode() + run_id.encode()))


def _at_revision(run: Run, revision: int) -> Run:
    """Return a copy, because an updated run shares its metadata with the old version."""
    metadata = msgspec.structs.replace(run.metadata, resource_version=ResourceVersion(revision))
    return msgspec.structs.replace(run, metadata=metadata)
