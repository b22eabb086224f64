"""The latest failure of each receiver of a job, at `/decube/notification-failures/JOB/INDEX`.

Only the leader sends notifications, but every server lists problems, so failures are in the store.
One is deleted when its receiver accepts a notification, or after a day.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Annotated, Final

import msgspec

from decube.objects.kind import ROOT
from decube.store.pages import read_all
from decube.store.types import Delete, KeyRange, Txn, has_revision

if TYPE_CHECKING:
    from decube.store.protocol import Store
    from decube.store.types import KeyValue

FAILURES_PREFIX: Final = f"{ROOT}notification-failures/".encode()
_KEYS: Final = KeyRange.prefix(FAILURES_PREFIX)
_RETENTION: Final = timedelta(days=1)


class DeliveryFailure(msgspec.Struct, frozen=True, kw_only=True):
    """Why a notification about a run was not delivered. `type` is that of its receiver."""

    job: str
    run: str
    type: str
    reason: str
    is_retried: bool
    failed_at: Annotated[datetime, msgspec.Meta(tz=True)]


def failure_key(job: str, receiver: int) -> bytes:
    """Return a receiver's key. It has the index, so that a corrected URL clears the failure."""
    return FAILURES_PREFIX + f"{job}/{receiver}".encode()


async def list_failures(store: Store, now: datetime) -> list[DeliveryFailure]:
    """Return the delivery failures that have not expired."""
    failures = [_decode_unless_expired(row, now) async for row in read_all(store, _KEYS)]
    return list(filter(None, failures))


async def delete_expired_failures(store: Store, now: datetime) -> None:
    """Delete the delivery failures that have expired or are unreadable."""
    async for row in read_all(store, _KEYS):
        if _decode_unless_expired(row, now) is None:
            is_unchanged = has_revision(row.key, row.mod_revision)
            await store.txn(Txn(compares=(is_unchanged,), success=(Delete(KeyRange(row.key)),)))


def _decode_unless_expired(row: KeyValue, now: datetime) -> DeliveryFailure | None:
    try:
        failure = msgspec.json.decode(row.value, type=DeliveryFailure)
    except msgspec.DecodeError:
        return None
    return failure if now - failure.failed_at < _RETENTION else None
