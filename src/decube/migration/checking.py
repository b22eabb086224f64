"""Checks both sides before anything is changed, and finds the record of an earlier start."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from decube.kit.errors import Conflict, Invalid
from decube.migration.fence import ALARM
from decube.migration.foreign_writes import check_unused
from decube.migration.record import OWN_KEYS, Record, Stage
from decube.migration.switch_mark import is_incomplete
from decube.migration.users import check_target, read_known_users
from decube.store.remote.versions import progress_is_in_order
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from decube.migration.options import Sides
    from decube.store.remote import RemoteStore


class Plan(msgspec.Struct, frozen=True):
    """The record to continue, or a new one, and the size of the source."""

    record: Record
    keys: int


async def check(sides: Sides) -> Plan:
    """Return the plan, and report it. Changes nothing.

    Raises `Conflict` if the target has other data or another migration.
    """
    naming = sides.naming
    source, target = await sides.source.status(), await sides.target.store.status()
    if source.cluster_id == target.cluster_id:
        raise Invalid("--from and --to are the same cluster", field="to")
    if naming.prefix and not progress_is_in_order(source.version):
        # Without it, a quiet prefix does not show whether all of its changes have arrived.
        raise Invalid(
            f"--prefix needs etcd 3.4.25, 3.5.8 or later as the source, not {source.program}",
            field="prefix",
        )
    users = await read_known_users(sides.source, sides.options.passwords)
    await check_target(users, sides.target.store)
    found = await sides.target.find_record()
    if found is None:
        await _check_empty(sides)
        record = Record(
            source=source.cluster_id,
            prefix=naming.prefix,
            to_prefix=naming.to_prefix,
            cursor=naming.source.key,
        )
    elif not found.is_of(source.cluster_id, naming.prefix, naming.to_prefix):
        raise Conflict(
            "the target has a part of another migration",
            hint="continue that one with its --from and prefixes, or empty the target",
        )
    else:
        record = await _corrected(sides, found)
    keys = await count_keys(sides.source, naming.source)
    sides.observer.reached(
        "checked",
        source_program=source.program,
        source_revision=source.revision,
        target_program=target.program,
        target_revision=target.revision,
        below=max(0, source.revision - target.revision),
        keys=keys,
        users=len(users.users),
        continues=found is not None,
    )
    return Plan(record, keys)


async def _check_empty(sides: Sides) -> None:
    prefix = sides.naming.to_prefix
    if keys := await count_keys(sides.target.store, sides.naming.target):
        where = f" below {prefix.decode(errors='backslashreplace')}" if prefix else ""
        raise Conflict(
            f"the target is not empty: it has {keys} keys{where}",
            hint="migrate to an empty one, or give a --to-prefix without keys",
        )


async def _corrected(sides: Sides, record: Record) -> Record:
    """Return the record, without a switch that is incomplete.

    Raises `Conflict` if clients use the target, or if it is unknown which side they use.
    """
    if record.stage is not Stage.SWITCHED or await is_incomplete(sides.source):
        await check_unused(sides)
        return msgspec.structs.replace(record, stage=Stage.COPYING)
    if sides.options.makes_read_only and ALARM not in await sides.source.alarms():
        raise Conflict(
            "the source is writable again after the switch",
            hint="if clients use the source, empty the target and start again. If they use the"
            " target, add --writers-stopped to finish",
        )
    return record


async def count_keys(store: RemoteStore, keys: KeyRange) -> int:
    """Return the number of keys, without those of migrations."""
    found = (await store.range(RangeRequest(range=keys, count_only=True))).count
    if not 0 < found <= len(OWN_KEYS):
        return found
    kvs = (await store.range(RangeRequest(range=keys, keys_only=True))).kvs
    return sum(kv.key not in OWN_KEYS for kv in kvs)


async def current_revision(store: RemoteStore, keys: KeyRange) -> int:
    """Return the current revision. Reads a key of the range, because a user may see no others."""
    return (await store.range(RangeRequest(range=KeyRange(keys.key)))).revision
