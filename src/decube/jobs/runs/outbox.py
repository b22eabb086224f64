"""The transactional outbox of notifications: one key each, `/decube/notifications/RUN.INDEX`.

The transaction that finishes a run writes the keys, so none is lost, and runs without receivers
cost nothing. A key is deleted once its receiver has accepted the notification, so delivery is at
least once. The content is rendered from the stored run.

The transaction that starts an approval writes the keys `RUN.INDEX.STEP` in the same way. So does
the one that keeps a run as LOST, with its `loss_id` in the place of the step.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.jobs.runs.states import is_kept_as_lost
from decube.jobs.types import Notification
from decube.objects.kind import ROOT
from decube.store.types import KeyRange, Put

if TYPE_CHECKING:
    from decube.jobs.runs.types import Run

OUTBOX_PREFIX: Final = f"{ROOT}notifications/"
OUTBOX_KEYS: Final = KeyRange.prefix(OUTBOX_PREFIX.encode())
_VALUE: Final = b"{}"
_LOSS_PREFIX: Final = "_lost-"


class OutboxItem(NamedTuple):
    """A queued notification. `receiver` is an index.

    `step` is the name of an approval, a `loss_id`, or "" for the end of the run.
    """

    run_id: str
    receiver: int
    step: str = ""

    @property
    def is_loss(self) -> bool:
        """Whether it announces that a run is kept as LOST."""
        return self.step.startswith(_LOSS_PREFIX)

    @property
    def id(self) -> str:
        """The end of its key, which also identifies its message."""
        return f"{self.run_id}.{self.receiver}" + (f".{self.step}" if self.step else "")


def receivers_of(run: Run) -> tuple[Notification, ...]:
    """Return all receivers of a run's notifications, in a stable order."""
    spec = run.spec
    if not spec.callback_url:
        return spec.notify
    return (*spec.notify, Notification("webhook", to=spec.callback_url))


def outbox_writes(run: Run) -> tuple[Put, ...]:
    """Return the writes that queue a run's notifications, for the transaction that ends it."""
    if run.status.is_notified or not (receivers := receivers_of(run)):
        return ()
    return tuple(
        _write_of(OutboxItem(run.metadata.name, index))
        for index, receiver in enumerate(receivers)
        if _should_notify(receiver, run)
    )


def approval_writes(old: Run, new: Run) -> tuple[Put, ...]:
    """Return the writes that announce the approvals that a change of a run starts."""
    awaited = {step.name for step in old.status.steps if step.state == "AWAITING_APPROVAL"}
    return tuple(
        _write_of(OutboxItem(new.metadata.name, index, step.name))
        for step in new.status.steps
        if step.state == "AWAITING_APPROVAL" and step.name not in awaited
        for index, receiver in enumerate(receivers_of(new))
        if receiver.when == "approval"
    )


def loss_id(run: Run) -> str:
    """Return the id of the current loss of a kept run, or "". No step can have such a name."""
    if not is_kept_as_lost(run):
        return ""
    return _LOSS_PREFIX + "".join(filter(str.isdigit, run.status.lost_at))


def loss_writes(run: Run) -> tuple[Put, ...]:
    """Return the writes that announce that a run is kept as LOST, if it is.

    Webhooks get none: a program would take it for the end, and may start the job a second time.
    """
    loss = loss_id(run)
    return tuple(
        _write_of(OutboxItem(run.metadata.name, index, loss))
        for index, receiver in enumerate(receivers_of(run))
        if loss and receiver.type != "webhook" and _should_notify(receiver, run)
    )


def parse_outbox_key(key: bytes) -> OutboxItem:
    """Return the notification that a key stands for. Raises `ValueError`."""
    run_id, _, rest = key.decode().removeprefix(OUTBOX_PREFIX).partition(".")
    index, _, step = rest.partition(".")
    return OutboxItem(run_id, int(index), step)


def _write_of(item: OutboxItem) -> Put:
    return Put(f"{OUTBOX_PREFIX}{item.id}".encode(), _VALUE)


def _should_notify(receiver: Notification, run: Run) -> bool:
    state = run.status.state
    if receiver.when == "approval":
        return False
    if receiver.when == "success":
        return state == "SUCCEEDED"
    # Somebody who cancels a run knows about it.
    return receiver.when == "always" or state not in ("SUCCEEDED", "CANCELLED")
