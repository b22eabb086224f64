"""Unique names of leases: only one lease at a time has a name.

A name is a key that the transaction for the lease creates, too. Both keys are attached to the same
store lease, so that they end together:

    /decube/leases/default/lease-694d9b2f6a1c3e07   the lease
    /decube/lease-names/leader                      lease-694d9b2f6a1c3e07

Both keys have the same create revision, which is the fencing token. A transaction that compares it
succeeds only while the lease has the name.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kit.errors import NotFound
from decube.objects.kind import ROOT
from decube.objects.objects import Companions
from decube.store.row_format import RAW
from decube.store.table import Table, commit
from decube.store.types import (
    Compare,
    CompareOperator,
    CompareTarget,
    KeyRange,
    KeyValue,
    LeaseId,
    Put,
    RangeRequest,
    has_value,
)

if TYPE_CHECKING:
    from decube.store.protocol import Store

NAME_LOST = "name_lost"
"""The `reason` in the details of the error for a lease that lost its name."""

_NAMES = Table(f"{ROOT}lease-names/".encode(), RAW, "the names of leases")
_ABSENT = 0


def name_key(name: str) -> bytes:
    """Return the store key that reserves a lease name."""
    return _NAMES.row(name).key


async def read_name(store: Store, name: str) -> KeyValue | None:
    """Read the key that reserves a lease name, whose value is the lease's id; None if free."""
    result = await store.range(RangeRequest(range=KeyRange(name_key(name))))
    return result.kvs[0] if result.kvs else None


async def require_name(store: Store, name: str, lease_id: str) -> None:
    """Raise `NotFound` unless a lease still has its name; "" means that it needs none.

    Another program can delete the key. Then another lease can have the name, and a renewal would
    suggest to both holders that they are the only one.
    """
    if not name:
        return
    name_kv = await read_name(store, name)
    if name_kv is None or name_kv.value != lease_id.encode():
        raise NotFound(
            f"lease {lease_id} has lost the name {name}, whose key was deleted: it will expire",
            reason=NAME_LOST,
        )


async def free_name(store: Store, name_kv: KeyValue) -> None:
    """Delete the key of a name whose lease has ended, unless it has changed.

    The next lease must create the key again, because its create revision is the fencing token.
    """
    await commit(store, _NAMES.row_at(name_kv.key).deleting(name_kv.mod_revision))


def claim_name_ops(name: str, lease_id: str, store_lease: LeaseId) -> Companions:
    """Return the operations that take a free name when its lease is created; "" means no name."""
    if not name:
        return Companions(lease=store_lease)
    key = name_key(name)
    is_free = Compare(KeyRange(key), CompareTarget.CREATE_REVISION, CompareOperator.EQUAL, _ABSENT)
    put = Put(key, lease_id.encode(), store_lease)
    return Companions(lease=store_lease, compares=(is_free,), writes=(put,))


def move_lease_ops(name: str, lease_id: str, store_lease: LeaseId) -> Companions:
    """Return the operations that attach a named lease and its name to another etcd lease."""
    if not name:
        return Companions(lease=store_lease)
    key, value = name_key(name), lease_id.encode()
    is_still_owned = has_value(key, value)
    return Companions(
        lease=store_lease, compares=(is_still_owned,), writes=(Put(key, value, store_lease),)
    )
