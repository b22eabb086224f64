"""Notifications that are still to be sent: one key for each, `/decube/notifications/RUN.NUMBER`.

The transaction that ends a run writes them, so none is lost, and runs without receivers cost
nothing. The key is deleted after the receiver has accepted the notification. If a server stops in
between, it is sent again: at least once. What it says is in the finished run.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.objects.kind import ROOT
from decube.parts.jobs.types import Notification
from decube.store.types import KeyRange, Put

if TYPE_CHECKING:
    from decube.parts.jobs.runs.types import Run

OUTBOX: Final = f"{ROOT}notifications/"
OUTBOX_KEYS: Final = KeyRange.prefix(OUTBOX.encode())
_VALUE: Final = b"{}"


def receivers_of(run: Run) -> tuple[Notification, ...]:
    """Return all receivers of a run; their place in this list is their number."""
    spec = run.spec
    if not spec.callback_url:
        return spec.notify
    return (*spec.notify, Notification("webhook", to=spec.callback_url))


def outbox_writes(run: Run) -> tuple[Put, ...]:
    """Return what to write with the end of a run."""
    return tuple(
        Put(f"{OUTBOX}{run.metadata.name}.{number}".encode(), _VALUE)
        for number, receiver in enumerate(receivers_of(run))
        if _is_wanted(receiver, run) and not run.status.is_notified
    )


def read_key(key: bytes) -> tuple[str, int]:
    """Return the run's id and the number of the receiver. Raises `ValueError`."""
    run_id, _, number = key.decode().removeprefix(OUTBOX).partition(".")
    return run_id, int(number)


def _is_wanted(receiver: Notification, run: Run) -> bool:
    state = run.status.state
    if receiver.when == "success":
        return state == "SUCCEEDED"
    # Somebody who cancels a run knows about it.
    return receiver.when == "always" or state not in ("SUCCEEDED", "CANCELLED")
