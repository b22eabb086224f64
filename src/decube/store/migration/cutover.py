"""The cutover (switch) to the target, and the comparison after it.

The source becomes read-only, the last changes are applied, and the target's revision is raised
above the source's. If that fails, the source is writable again.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import nullcontext, suppress
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.errors import Compacted, Conflict, DecubeError, NotFound, Unavailable
from decube.kit.tasks import cancel_and_wait
from decube.store.migration.change_stream import ChangeStream
from decube.store.migration.comparison import DIFFERENT_KEYS_MAX, KeyComparator, format_keys
from decube.store.migration.fence import (
    UNDO_S_MAX,
    begin_cutover,
    commit_cutover,
    make_source_read_only,
)
from decube.store.migration.options import DivergenceError
from decube.store.migration.preflight import current_revision
from decube.store.migration.record import OWN_KEYS, Stage
from decube.store.migration.users import (
    copy_missing_roles,
    copy_users,
    enable_authentication,
    read_users_to_migrate,
)
from decube.store.types import Delete, KeyRange, RangeRequest, Txn, has_revision

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.store.migration.options import MigrationContext
    from decube.store.migration.preflight import MigrationPlan
    from decube.store.migration.record import MigrationRecord
    from decube.store.migration.replica import Replica, Replicator
    from decube.store.types import Event, KeyValue


# Clients can still delete keys at a read-only source.
LATE_DELETES: Final = 1000
REPEATED_S: Final = 10.0
REPEATED_KEYS_MAX: Final = 128


async def cut_over(context: MigrationContext, replica: Replica, replicator: Replicator) -> float:
    """Cut over, and return the seconds during which neither store was writable.

    Raises `DivergenceError` if the target lacks something: nothing has changed then.
    """
    # They may have changed since the first check.
    users = await read_users_to_migrate(context.source, context.options.passwords)
    if users.users:
        await copy_users(users, context.target.store, context.options.passwords or {})
    elif users.roles:
        await copy_missing_roles(users, context.target.store)
    await context.leases.grant_all()
    await context.leases.renew()
    await begin_cutover(context.source)
    started_s = context.clock.monotonic_s()
    fence = (
        make_source_read_only(context.source) if context.options.makes_read_only else nullcontext()
    )
    try:
        async with asyncio.timeout(context.options.switch_s_max), fence:
            await _complete_cutover(context, replica, replicator, enables_users=users.is_enabled)
    except BaseException as error:
        # The source may have completed the switch without a response.
        with suppress(DecubeError, TimeoutError):
            async with asyncio.timeout(UNDO_S_MAX):
                await begin_cutover(context.source)
        if isinstance(error, TimeoutError):
            raise Unavailable(
                f"the switch took more than {context.options.switch_s_max:.0f} s and was undone",
                hint="are all writers stopped? Start the command again to continue",
            ) from None
        raise
    return context.clock.monotonic_s() - started_s


async def _complete_cutover(
    context: MigrationContext, replica: Replica, replicator: Replicator, *, enables_users: bool
) -> None:
    """Apply the remaining changes, and commit the cutover."""
    end = await replicator.drain()
    await context.leases.grant_all()
    await context.leases.revoke_ended_leases()
    if context.leases.lost:
        raise DivergenceError("a lease ended at the target")
    if enables_users:
        await enable_authentication(context.target.store)
    # This write makes the target's revision one higher than the source's.
    switched = replica.record.advanced_to(revision=end)
    await replica.write_checkpoint(msgspec.structs.replace(switched, stage=Stage.SWITCHED))
    await commit_cutover(context.source)


async def _raise_revision_above_source(context: MigrationContext) -> None:
    """Raise the target's revision above any that a client can still see at the source.

    Otherwise its watch continues too late at the target. Leases that end raise the source's
    revision, but far more slowly than this, so clients need not wait for it.
    """
    leases = len(await context.source.leases())
    now = await current_revision(context.source, context.prefixes.source)
    while (missing := now + leases + LATE_DELETES - context.target.revision) > 0:
        await context.target.raise_revision(missing)


async def finish_migration(
    context: MigrationContext, plan: MigrationPlan, record: MigrationRecord, switch_s: float | None
) -> None:
    """Compare all keys as of the cutover, replay late deletes, and remove the record.

    `switch_s` is None if an earlier start has switched.
    """
    await context.target.resume_jobs()
    if not context.prefixes.to_prefix:
        # A watch that has missed changes of the source must not continue at the target.
        await context.target.compact()
    context.observer.report_stage(
        "switched",
        seconds=None if switch_s is None else round(switch_s, 3),
        source_revision=record.revision,
        target_revision=context.target.written_at,
    )
    if context.options.raises_revision and not context.prefixes.to_prefix:
        await _raise_revision_above_source(context)
    prefixes, states = context.prefixes, (record.revision, context.target.written_at)
    # A later start cannot know why a key was deleted at the source since.
    repeated_s = 0.0 if switch_s is None else REPEATED_S
    late = LateDeleteReplayer(context, states[1], context.clock.monotonic_s() + repeated_s)
    comparing = asyncio.create_task(KeyComparator(context, lambda: states).run(plan.keys))
    result = None
    try:
        async with ChangeStream.watch_after(
            context.source, prefixes.source, record.revision
        ) as changes:
            comparing.add_done_callback(lambda _: changes.wake())
            while not comparing.done():
                await late.replay(await changes.take())
            end = await current_revision(context.source, prefixes.source)
            while changes.position < end:
                await late.replay(await changes.take_until(end))
        result = await comparing
    except Compacted:
        # Clients already use the target, and all keys were equal before the switch.
        pass
    finally:
        await cancel_and_wait(comparing)
    if result is not None and result.different:
        raise Conflict(
            f"the target differs from the source at the switch: {format_keys(result.different)}",
            hint="the source still has everything; `decube manual from-etcd` has the way back",
        )
    await context.target.remove_record()
    if late.lost:
        raise Conflict(
            f"{len(late.lost)} writes reached the source after the switch, and are not at the"
            f" target: {format_keys(late.lost[:DIFFERENT_KEYS_MAX])}",
            hint="write these keys at the target again",
        )
    context.observer.report_stage(
        "finished",
        keys=None if result is None else result.equal,
        left_out=0,  # a released field
        late_deletes=late.deleted,
        ignored_deletes=late.ignored,
    )


class LateDeleteReplayer:
    """Replays the deletes that still reach the read-only source after the cutover.

    They are replayed until `deadline_s`, unless the key was written at the target since
    `switched_at`. Later ones and bulk deletes are only counted: the old store may be being emptied.
    A key whose lease expired at the source stays, because its owner renews the lease at the target.
    """

    def __init__(self, context: MigrationContext, switched_at: int, deadline_s: float) -> None:
        self.deleted = 0
        self.ignored = 0
        self.lost: list[bytes] = []
        """Keys that were put at the source."""
        self._source = context.source
        self._target = context.target.store
        self._prefixes = context.prefixes
        self._clock = context.clock
        self._switched_at = switched_at
        self._deadline_s = deadline_s

    async def replay(self, events: Sequence[Event]) -> None:
        """Replay deletes, and record puts as lost."""
        at_once = Counter(event.kv.mod_revision for event in events)
        for event in events:
            if event.kv.key in OWN_KEYS:
                continue
            if not event.deleted:
                self.lost.append(event.kv.key)
            elif (
                self._clock.monotonic_s() > self._deadline_s
                or at_once[event.kv.mod_revision] > REPEATED_KEYS_MAX
            ):
                self.ignored += 1
            else:
                await self._delete_target_key(self._prefixes.to_target_key(event.kv.key))

    async def _delete_target_key(self, key: bytes) -> None:
        kvs = (await self._target.range(RangeRequest(range=KeyRange(key)))).kvs
        if not kvs or kvs[0].mod_revision > self._switched_at:
            return
        if await self._has_lost_its_lease(kvs[0]):
            return
        unchanged = has_revision(key, kvs[0].mod_revision)
        done = await self._target.txn(Txn(compares=(unchanged,), success=(Delete(KeyRange(key)),)))
        self.deleted += done.succeeded

    async def _has_lost_its_lease(self, kv: KeyValue) -> bool:
        if not kv.lease:
            return False
        try:
            await self._source.lease_status(kv.lease)
        except NotFound:
            return True
        return False
