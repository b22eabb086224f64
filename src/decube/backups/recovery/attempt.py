"""What the steps of one run of a recovery share: its record, and the operations that it starts."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from decube.backups.recovery.record import write_recovery
from decube.backups.recovery.types import Gap
from decube.kit.errors import NotFound

if TYPE_CHECKING:
    from decube.backups.recovery.types import Recovery
    from decube.backups.server.context import BackupContext
    from decube.backups.types import Move, Restore
    from decube.client.kubernetes.client import KubernetesClient

USER: Final = "system:decube:recovery"
POLL_S: Final = 1.0


class Attempt:
    """One run. Its methods raise `DecubeError`. Gaps and notes are found anew in each run."""

    def __init__(self, context: BackupContext, api: KubernetesClient, recovery: Recovery) -> None:
        self.context, self.api, self.recovery = context, api, recovery
        self.gaps: list[Gap] = []
        self.notes: list[str] = []
        self.blocked_claims: set[tuple[str, str]] = set()
        """The namespaces and names of the claims whose files have not come back."""
        self._operations: dict[str, Move | Restore] = {}
        self._lock = asyncio.Lock()

    async def save(self, **changes: Any) -> None:  # noqa: ANN401 - its fields
        """Change fields of the record."""
        if (changed := replace(self.recovery, **changes)) != self.recovery:
            self.recovery = changed
            async with self._lock:
                await write_recovery(self.context.records.store, self.recovery)

    def add_gap(self, subject: str, problem: str, next_step: str) -> None:
        """Note something that does not come back."""
        self.gaps.append(Gap(subject, problem, next_step))

    def new_fields(self, namespace: str, uid: str) -> dict[str, Any]:
        """Return the common fields of a new operation."""
        return self.context.records.new_fields(USER, namespace, uid)

    async def run[OperationT: Move | Restore](self, operation: OperationT) -> OperationT:
        """Let the leader run an operation, and return it when it has ended."""
        await self.context.records.create(operation)
        return await self.follow(operation)

    async def follow[OperationT: Move | Restore](self, operation: OperationT) -> OperationT:
        """Return an operation when it has ended. It has its own limit for stalls."""
        while operation.is_active:
            await self.context.clock.sleep(POLL_S)
            current = await self.context.records.get(operation.namespace, operation.id)
            if not isinstance(current, type(operation)):
                raise NotFound(f"the operation {operation.id} was cancelled")
            operation = self._operations[operation.id] = current
            known = self._operations.values()
            await self.save(
                done_bytes=sum(o.done_bytes if o.is_active else o.total_bytes for o in known),
                total_bytes=sum(other.total_bytes for other in known),
                stall=next((f"{o.namespace}: {o.stall}" for o in known if o.stall), ""),
            )
        return operation
