"""The latest failure of each receiver of a job, at `/decube/notification-failures/JOB/INDEX`.

Only the leader sends notifications, but every server lists problems, so failures are in the store.
One is deleted when its receiver accepts a notification, or after a day.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Annotated, Final

import msgspec

from decube.objects.kind import ROOT
from decube.store.table import Table, TableRow, commit

if TYPE_CHECKING:
    from decube.store.protocol import Store

FAILURES_PREFIX: Final = f"{ROOT}notification-failures/".encode()
_RETENTION: Final = timedelta(days=1)


class DeliveryFailure(msgspec.Struct, frozen=True, kw_only=True):
    """Why a notification about a run was not delivered. `type` is that of its receiver."""

    job: str
    run: str
    type: str
    reason: str
    is_retried: bool
    failed_at: Annotated[datetime, msgspec.Meta(tz=True)]


FAILURES: Final = Table(FAILURES_PREFIX, DeliveryFailure, "failed notifications")


def failure_row(job: str, receiver: int) -> TableRow[DeliveryFailure]:
    """Return a receiver's row. It has the index, so that a corrected URL clears the failure."""
    return FAILURES.row(f"{job}/{receiver}")


async def list_failures(store: Store, now: datetime) -> list[DeliveryFailure]:
    """Return the delivery failures that have not expired."""
    failures = (await FAILURES.list(store)).readable.values()
    return [failure for failure in failures if now - failure.failed_at < _RETENTION]


async def delete_expired_failures(store: Store, now: datetime) -> None:
    """Delete the delivery failures that have expired."""
    for name, stored in (await FAILURES.list(store)).rows.items():
        if now - stored.value.failed_at >= _RETENTION:
            await commit(store, FAILURES.row(name).deleting(stored))
