"""The transactional outbox of notifications: one key each, `/decube/notifications/RUN.INDEX`.

The transaction that finishes a run writes the keys, so none is lost, and runs without receivers
cost nothing. A key is deleted once its receiver has accepted the notification, so delivery is at
least once. The content is rendered from the finished run.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.objects.kind import ROOT
from decube.parts.jobs.types import Notification
from decube.store.types import KeyRange, Put

if TYPE_CHECKING:
    from decube.parts.jobs.runs.types import Run

OUTBOX_PREFIX: Final = f"{ROOT}notifications/"
OUTBOX_KEYS: Final = KeyRange.prefix(OUTBOX_PREFIX.encode())
_VALUE: Final = b"{}"


def receivers_of(run: Run) -> tuple[Notification, ...]:
    """Return all receivers to notify when a run finishes, in a stable order."""
    spec = run.spec
    if not spec.callback_url:
        return spec.notify
    return (*spec.notify, Notification("webhook", to=spec.callback_url))


def outbox_writes(run: Run) -> tuple[Put, ...]:
    """Return the writes that queue a run's notifications, for the transaction that ends it."""
    return tuple(
        Put(f"{OUTBOX_PREFIX}{run.metadata.name}.{index}".encode(), _VALUE)
        for index, receiver in enumerate(receivers_of(run))
        if _should_notify(receiver, run) and not run.status.is_notified
    )


def parse_outbox_key(key: bytes) -> tuple[str, int]:
    """Return the run id and receiver index in a notification's key. Raises `ValueError`."""
    run_id, _, index = key.decode().removeprefix(OUTBOX_PREFIX).partition(".")
    return run_id, int(index)


def _should_notify(receiver: Notification, run: Run) -> bool:
    state = run.status.state
    if receiver.when == "success":
        return state == "SUCCEEDED"
    # Somebody who cancels a run knows about it.
    return receiver.when == "always" or state not in ("SUCCEEDED", "CANCELLED")
