"""Preflight checks of source and target, and the search for an interrupted migration."""

from __future__ import annotations

import math
from itertools import groupby
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.errors import Compacted, Conflict, Denied, Invalid
from decube.model import access_state
from decube.model.reserved_keys import JOB_PREFIXES, JOBS_PAUSED_KEY
from decube.store.migration.change_stream import ChangeStream
from decube.store.migration.comparison import DIFFERENT_KEYS_MAX, format_keys
from decube.store.migration.fence import is_cutover_incomplete
from decube.store.migration.record import FILLER_KEY, OWN_KEYS, RECORD_KEY, MigrationRecord, Stage
from decube.store.migration.source import PageReader
from decube.store.migration.users import check_target_supports_users, read_users_to_migrate
from decube.store.pages import has_rows
from decube.store.quota import MIGRATION_FENCE
from decube.store.remote.member import version_orders_watch_progress
from decube.store.types import KeyRange, Put, RangeRequest, Revision, Txn, has_revision

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.store.migration.options import MigrationContext
    from decube.store.remote import RemoteStore
    from decube.store.types import Event

REVISION_GAP_LONG: Final = 500_000_000
"""Above it, the operator is warned. A restore or a promotion adds at least twice as much."""
_REVISIONS_PER_MINUTE: Final = 1_000_000
"""Of CPU time, for etcd 3.7 and this process together."""


class MigrationPlan(msgspec.Struct, frozen=True):
    """The checkpoint to start from, the number of keys, and the target's revision gap."""

    record: MigrationRecord
    keys: int
    revision_gap: int


async def preflight(context: MigrationContext) -> MigrationPlan:
    """Check both stores without changing them. `Conflict`: the target has other data."""
    prefixes = context.prefixes
    source, target = await context.source.status(), await context.target.store.status()
    if source.cluster_id == target.cluster_id:
        raise Invalid("--from and --to are the same cluster", field="to")
    if prefixes.prefix and not version_orders_watch_progress(source.version):
        # Without it, a quiet prefix does not show whether all of its changes have arrived.
        raise Invalid(
            f"--prefix needs etcd 3.4.25, 3.5.8 or later as the source, not {source.program}",
            field="prefix",
        )
    users = await read_users_to_migrate(context.source, context.options.passwords)
    await check_target_supports_users(users, context.target.store)
    await _check_administrator_if_needed(context)
    stored = await context.target.find_record()
    if stored is None:
        await _check_target_empty(context)
        record = MigrationRecord(
            source=source.cluster_id,
            prefix=prefixes.prefix,
            to_prefix=prefixes.to_prefix,
            cursor=prefixes.source.key,
        )
    elif not stored.belongs_to_migration(source.cluster_id, prefixes.prefix, prefixes.to_prefix):
        raise Conflict(
            "the target has a part of another migration",
            hint="continue that one with its --from and prefixes, or empty the target",
        )
    else:
        record = await _find_resume_checkpoint(context, stored)
    below = max(0, source.revision - target.revision) if context.options.raises_revision else 0
    keys = await count_keys(context.source, prefixes.source)
    context.observer.report_stage(
        "checked",
        source_program=source.program,
        source_revision=source.revision,
        target_program=target.program,
        target_revision=target.revision,
        below=below,
        keys=keys,
        users=len(users.users),
        continues=stored is not None,
        switched=record.stage is Stage.SWITCHED,
    )
    return MigrationPlan(record, keys, below)


def describe_revision_gap(below: int) -> str:
    """Return the end of a sentence about the target's revision, with an estimate of the time."""
    minutes = math.ceil(below / _REVISIONS_PER_MINUTE)
    count, unit = (minutes // 60, "hours") if minutes // 60 > 1 else (minutes, "minutes")
    return f"has to rise by {below:,}, which takes {count:,} to {2 * count:,} {unit} of CPU time"


async def _check_administrator_if_needed(context: MigrationContext) -> None:
    """Raise `Denied` if the target will accept the data only from an administrator."""
    if not (content := await _find_content_for_administrators(context)):
        return
    # The permission is checked although the condition never holds.
    key = JOB_PREFIXES[0]
    probe = Txn(compares=(has_revision(key, Revision(-1)),), success=(Put(key, b""),))
    try:
        await context.target.store.txn(probe)
    except Denied as error:
        raise Denied(
            f"the source has {content}, which the target accepts only from an administrator",
            hint="give --to-cert and --to-key of the group system:masters, whose CA is the target's"
            " security.ca_file: see `decube manual from-etcd#jobs-and-access-control`",
        ) from error


async def _find_content_for_administrators(context: MigrationContext) -> str:
    """Return "jobs" or "access control" if the target would get them, or else ""."""
    prefixes = context.prefixes
    jobs = (
        KeyRange.prefix(prefixes.to_source_key(prefix))
        for prefix in JOB_PREFIXES
        if prefix.startswith(prefixes.to_prefix) or prefixes.to_prefix.startswith(prefix)
    )
    if await has_rows(context.source, *jobs, serializable=False):
        return "jobs"
    if access_state.KEY.startswith(prefixes.to_prefix):
        state = RangeRequest(range=KeyRange(prefixes.to_source_key(access_state.KEY)))
        rows = (await context.source.range(state)).kvs
        if rows and access_state.decode_state(rows[0].value).is_on:
            return "access control"
    return ""


async def _check_target_empty(context: MigrationContext) -> None:
    prefix = context.prefixes.to_prefix
    if keys := await count_keys(context.target.store, context.prefixes.target):
        where = f" below {prefix.decode(errors='backslashreplace')}" if prefix else ""
        hint = "migrate to an empty one, or give a --to-prefix without keys"
        if context.options.makes_read_only and MIGRATION_FENCE in await context.source.alarms():
            hint = (
                "the source has already been migrated, and is read-only: if that was to this"
                " target, nothing is left to do"
            )
        raise Conflict(f"the target is not empty: it has {keys} keys{where}", hint=hint)


async def _find_resume_checkpoint(
    context: MigrationContext, record: MigrationRecord
) -> MigrationRecord:
    """Return the checkpoint to resume from, treating an incomplete cutover as not done.

    Raises `Conflict` if clients use the target, or if it is unknown which side they use.
    """
    if record.stage is not Stage.SWITCHED or await is_cutover_incomplete(context.source):
        await check_source_not_rolled_back(context, record)
        await check_no_client_writes(context)
        return msgspec.structs.replace(record, stage=Stage.COPYING)
    if context.options.makes_read_only and MIGRATION_FENCE not in await context.source.alarms():
        raise Conflict(
            "the source is writable again after the switch",
            hint="if clients use the source, empty the target and start again. If they use the"
            " target, add --writers-stopped to finish",
        )
    return record


async def count_keys(store: RemoteStore, keys: KeyRange) -> int:
    """Count the keys in a range, without the migration's own keys."""
    count = (await store.range(RangeRequest(range=keys, count_only=True))).count
    if not 0 < count <= len(OWN_KEYS):
        return count
    kvs = (await store.range(RangeRequest(range=keys, keys_only=True))).kvs
    return sum(kv.key not in OWN_KEYS for kv in kvs)


async def current_revision(store: RemoteStore, keys: KeyRange) -> int:
    """Return the current revision. Reads a key of the range, because a user may see no others."""
    return (await store.range(RangeRequest(range=KeyRange(keys.key)))).revision


async def check_source_not_rolled_back(context: MigrationContext, record: MigrationRecord) -> None:
    """Raise `Conflict` if the source has lost writes: the target may have their only copy."""
    revision = await current_revision(context.source, context.prefixes.source)
    if revision < record.revision:
        raise Conflict(
            f"the source went back from revision {record.revision} to {revision}: it was emptied"
            " or restored",
            hint="the target keeps what was copied; to migrate the source as it is now, empty the"
            " target and start again",
        )


async def check_no_client_writes(context: MigrationContext) -> None:
    """Raise `Conflict` if clients have written to the target since the last checkpoint.

    Every transaction of a migration also puts the record or the filler key, so all others, except
    lease expiries, are from clients.
    """
    if context.target.revision <= context.target.written_at:
        return
    try:
        written = await _find_client_writes_in_history(context)
    except Compacted:
        written = await _find_client_writes_in_current_keys(context)
    if written:
        raise Conflict(
            f"clients have written to the target: {format_keys(written[:DIFFERENT_KEYS_MAX])}",
            hint="if they use it now, the migration is over: delete its keys that begin with"
            f" {RECORD_KEY.decode()}, and {JOBS_PAUSED_KEY.decode()}. Otherwise empty the target"
            " and start again",
        )


async def _find_client_writes_in_history(context: MigrationContext) -> list[bytes]:
    """Find clients' writes in the target's history since the record. Raises `Compacted`."""
    target, prefix = context.target, context.prefixes.to_prefix
    everything = KeyRange(b"\0", b"\0")
    foreign, alone = dict[bytes, None](), set[bytes]()
    async with ChangeStream.watch_after(
        target.store, everything, target.written_at, with_previous=True
    ) as changes:
        while changes.position < target.revision:
            for event in _filter_client_events(await changes.take_until(target.revision), alone):
                key = event.kv.key
                if key.startswith(prefix) and key not in OWN_KEYS:
                    foreign[key] = None
    return list(foreign)


def _filter_client_events(events: Iterable[Event], alone: set[bytes]) -> Iterator[Event]:
    """Yield events that clients caused. `alone` collects the migration's oversized keys."""
    for _, group in groupby(events, key=lambda event: event.kv.mod_revision):
        together = {event.kv.key: event for event in group}
        if filler := together.get(FILLER_KEY):
            alone.add(filler.kv.value)
        if together.keys() & {RECORD_KEY, FILLER_KEY} or together.keys() <= alone:
            continue
        for event in together.values():
            lease = event.previous.lease if event.deleted and event.previous else 0
            if not lease:
                yield event


async def _find_client_writes_in_current_keys(context: MigrationContext) -> list[bytes]:
    """Find clients' writes without history: newer keys that differ from the source."""
    keys, written = context.prefixes.target, list[bytes]()
    pages, start = PageReader(context.target.store, keys), keys.key
    while start and len(written) < DIFFERENT_KEYS_MAX:
        page = await pages.read(start)
        start = page.end
        for kv in page.kvs:
            if kv.mod_revision <= context.target.written_at or kv.key in OWN_KEYS:
                continue
            request = RangeRequest(range=KeyRange(context.prefixes.to_source_key(kv.key)))
            kvs = (await context.source.range(request)).kvs
            if not kvs or kvs[0].value != kv.value:
                written.append(kv.key)
    return written
