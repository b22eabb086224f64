"""Runs the two stages for many objects, and returns a result or an error for each of them.

Objects usually get a transaction each (`write_each`), and so their own `resourceVersion`: a client
resumes a watch after the version of its last event, and would miss other objects with that version.
The transactions start together and share the store's sync.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.kit.errors import DecubeError, Invalid, TooLarge
from decube.kit.tasks import run_all
from decube.kube.errors import StatusError
from decube.kube.metadata import name_of, namespace_of
from decube.registry.conflicts import RETRIES_EXHAUSTED_REASONS
from decube.registry.options import WriteOptions
from decube.registry.prepared import CommittedWrite, PreparedWrite
from decube.registry.storage.rows import encode_for_storage

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.registry.service import Registry


type WriteError = StatusError | DecubeError
"""A rejection, or an error of the store, after which the write may have taken effect."""
type WriteOutcome = CommittedWrite | WriteError

BATCH_SIZE_MAX: Final = 127
"""etcd's limit of 128 operations per transaction, minus one that a store wrapper may add."""
TRANSACTION_LIMIT_ERRORS: Final = (Invalid, TooLarge)
"""How a store rejects too many operations or bytes. An etcd can have any limits."""
_CREATE_BATCH_SIZE: Final = BATCH_SIZE_MAX - 1
"""One condition is that on the namespace."""
_COPIED_BYTES_MAX: Final = 1024 * 1024
"""The total size of the replicas that are written together."""


class CreatedReplica(NamedTuple):
    """What is kept of a stored replica. Its `CommittedWrite` would keep a copy of the template."""

    name: str
    revision: int


async def write_each[ItemT, ResultT](
    items: Sequence[ItemT], write: Callable[[ItemT], Awaitable[ResultT]]
) -> list[ResultT | WriteError]:
    """Call `write` for each item, many at once, and return what it returned or raised.

    After an error of the store, the items that were not started get that error too.
    """

    async def write_one(item: ItemT) -> ResultT | WriteError:
        try:
            return await write(item)
        except (StatusError, DecubeError) as error:
            return error

    if len(items) == 1:  # A task would delay it by an iteration of the event loop.
        return [await write_one(items[0])]
    outcomes: list[ResultT | WriteError] = []
    for start in range(0, len(items), BATCH_SIZE_MAX):
        batch = await run_all(*map(write_one, items[start : start + BATCH_SIZE_MAX]))
        outcomes += batch
        if errors := [outcome for outcome in batch if isinstance(outcome, DecubeError)]:
            return outcomes + [errors[0]] * (len(items) - len(outcomes))
    return outcomes


async def create_replicas_from_template(
    registry: Registry, kind: ResourceKind, template: Object, options: WriteOptions, count: int
) -> list[CreatedReplica | WriteError]:
    """Prepare an object once, and commit `count` copies, each with its own name and uid.

    Raises `StatusError` if the template is rejected. Once a copy has failed, no further batch
    starts, so fewer than `count` outcomes always include an error.
    """
    prepared = await registry.prepare_create(kind, template, options)
    size_bytes = len(encode_for_storage(kind, prepared.new))
    batch_size = max(1, min(BATCH_SIZE_MAX, _COPIED_BYTES_MAX // size_bytes))

    async def commit_replica(_: int) -> CreatedReplica:
        (committed,) = await registry.commit([await registry.prepare_replica(prepared)])
        return CreatedReplica(name_of(committed.obj), committed.revision)

    outcomes: list[CreatedReplica | WriteError] = []
    for start in range(0, count, batch_size):
        batch = await write_each(range(start, min(start + batch_size, count)), commit_replica)
        outcomes += batch
        if any(isinstance(outcome, Exception) for outcome in batch):
            break
    return outcomes


async def create_default_objects[ObjectT = Any](
    registry: Registry, kind: ResourceKind[ObjectT], items: Sequence[ObjectT]
) -> None:
    """Create the server's own objects, unless they exist. Raises the first other error."""
    options = WriteOptions(is_validated=True)
    for outcome in await write_each(items, lambda item: registry.create(kind, item, options)):
        exists = isinstance(outcome, StatusError) and outcome.reason == "AlreadyExists"
        if isinstance(outcome, Exception) and not exists:
            raise outcome


async def commit_in_batches(
    registry: Registry, writes: Sequence[PreparedWrite]
) -> list[WriteOutcome]:
    """Commit independent writes of one kind with few transactions, each for one namespace.

    The objects of a transaction share their `resourceVersion`, so this is only for Events.
    """
    indexes_by_namespace: dict[str, list[int]] = defaultdict(list)
    for index, write in enumerate(writes):
        indexes_by_namespace[namespace_of(write.new)].append(index)
    batches = [
        indexes[start : start + _CREATE_BATCH_SIZE]
        for indexes in indexes_by_namespace.values()
        for start in range(0, len(indexes), _CREATE_BATCH_SIZE)
    ]
    results = await write_each(
        batches, lambda batch: _commit_together_or_each(registry, [writes[at] for at in batch])
    )
    outcomes: dict[int, WriteOutcome] = {}
    for batch, result in zip(batches, results, strict=True):
        if isinstance(result, Exception):
            outcomes |= dict.fromkeys(batch, result)
        else:
            outcomes |= zip(batch, result, strict=True)
    return [outcomes[index] for index in range(len(writes))]


async def _commit_together_or_each(
    registry: Registry, writes: Sequence[PreparedWrite]
) -> Sequence[WriteOutcome]:
    """Commit writes together. If they are rejected, commit each, so that only the culprits fail."""

    async def commit_alone(write: PreparedWrite) -> CommittedWrite:
        (committed,) = await registry.commit([write])
        return committed

    try:
        return await registry.commit(writes)
    except (StatusError, *TRANSACTION_LIMIT_ERRORS) as error:
        is_busy = isinstance(error, StatusError) and error.reason in RETRIES_EXHAUSTED_REASONS
        if is_busy or len(writes) == 1:
            raise
    return await write_each(writes, commit_alone)
