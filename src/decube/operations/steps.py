"""What a feature gives to the leader's runner, and what its steps get from it."""

from __future__ import annotations

from abc import ABC, abstractmethod
from contextlib import suppress
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.kit.errors import DecubeError
from decube.operations.types import Operation

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from decube.operations.records import OperationRecords

_SILENCE_MAX: Final = timedelta(minutes=5)
_PROGRESS_INTERVAL_S: Final = 2.0
_HEARTBEAT_TICKS: Final = 15


class Transfer(NamedTuple):
    """The progress of an operation that copies data, and why it does not advance."""

    done_bytes: int
    total_bytes: int
    stall: str


class RunningOperation[T: Operation]:
    """One attempt of an operation. `record` is its row as of the start, or of the last `save`."""

    def __init__(self, records: OperationRecords[T], record: T) -> None:
        self._records = records
        self.record = record
        self.measure: Callable[[], Transfer] | None = None
        """Set this instead of saving each change of a transfer. The runner samples it."""

    def is_own(self, row: Operation) -> bool:
        """Return whether it was neither cancelled nor taken over by another leader."""
        return row.is_active and row.attempts == self.record.attempts

    async def save(self, **changes: Any) -> None:  # noqa: ANN401 - its fields
        """Store the fields that have changed, such as `step`, `done_items` or `stall`.

        Raises `NotFound` unless the row `is_own`, and the errors of the store.
        """
        if any(getattr(self.record, name) != value for name, value in changes.items()):
            self.record = await self._write(self.record, changes)

    async def report_progress(self) -> None:
        """Store the samples of `measure`, and a heartbeat, until cancelled."""
        stored, quiet_ticks = self.record, 0
        while True:
            await self._records.clock.sleep(_PROGRESS_INTERVAL_S)
            sample = self.measure()._asdict() if self.measure else {}
            has_changed = any(getattr(stored, name) != value for name, value in sample.items())
            quiet_ticks += 1
            if has_changed or quiet_ticks >= _HEARTBEAT_TICKS:
                with suppress(DecubeError):  # The next sample is tried again.
                    stored, quiet_ticks = await self._write(stored, sample), 0

    async def _write(self, stored: T, changes: Mapping[str, Any]) -> T:
        if "stall" in changes:
            since = stored.stalled_at or self._records.clock.now()
            changes = {**changes, "stalled_at": since if changes["stall"] else None}
        return await self._records.update(stored, self.is_own, **changes)


class OperationSteps[T: Operation](ABC):
    """The work of a feature's operations. Most kinds need only `run` and `locks`."""

    running_max: int = 3
    """The operations that run at once, apart from urgent ones."""

    @abstractmethod
    async def run(self, running: RunningOperation[T]) -> T:
        """Do the work, and return the record with its last phase. An error makes it `Failed`.

        The next leader calls this again, so each step must look at what exists. A cancellation,
        and the end of the leader's term, cancel the task.
        """

    def locks(self, operation: T) -> set[str]:
        """Return the names of what it needs for itself. Others with one of them wait."""
        return {operation.namespace}

    def has_room(self, running: int, of_namespace: int) -> bool:  # noqa: ARG002
        """Return whether one more may start beside `running`, some of them of its namespace."""
        return running < self.running_max

    def is_urgent(self, operation: T) -> bool:  # noqa: ARG002
        """Return whether it starts before the others, and beyond `running_max`."""
        return False

    def is_held(self, operation: T) -> bool:  # noqa: ARG002
        """Return whether it must not start now."""
        return False

    def silence_max(self, operation: T) -> timedelta | None:  # noqa: ARG002
        """Return the age of `updated_at` beyond which a new leader lets it fail; None for any.

        Such a row may have come back with a snapshot of the store, and nobody expects its effect.
        """
        return _SILENCE_MAX

    async def cancel(self, records: OperationRecords[T], operation: T, by: str) -> None:
        """Cancel an operation. Raises `Conflict` or `NotFound` if it is too late for that."""
        await records.cancel(operation, by)

    async def after(self, ended: T) -> None:  # noqa: B027 - optional
        """Do what follows once the result is stored. A failover can skip this."""

    def note_end(self, operation: T) -> None:  # noqa: B027 - optional
        """Learn of a row that has ended in any way and any term, and of the end of its task."""

    def expires(self, ended: T) -> bool:  # noqa: ARG002
        """Return whether the row is only history, of which the runner keeps a limited amount."""
        return True

    def has_result(self, ended: T) -> bool:  # noqa: ARG002
        """Return whether it may have left data, so that its row expires by way of `Deleting`."""
        return False

    async def delete(self, operations: Sequence[T]) -> None:
        """Remove the results and the rows of a namespace's operations that are `Deleting`."""
        raise NotImplementedError
