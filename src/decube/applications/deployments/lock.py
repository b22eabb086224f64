"""Keeps a rollout from writing once another leader, or another deployment, has taken over.

Each write reads its object, then checks the lock, and has the version that it has read as its
precondition. Whoever takes over first ends the lock of the other, and then changes the version of
every object. So a leader that was suspended between its check and its write gets a conflict.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from decube.applications import revisions
from decube.applications.names import RESOURCES
from decube.applications.objects import Application
from decube.kit.errors import Conflict, Corrupt, NotFound

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.applications.deployments.types import Deployment
    from decube.applications.revisions import Revision
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object
    from decube.operations.records import OperationRecords
    from decube.operations.steps import RunningOperation

_TAKEOVER_LABEL: Final = "decube.io/taken-over-by"
_WRITE_TRIES: Final = 20
"""Controllers change the version of a workload with each step of its pods."""


class LockLost(Exception):
    """The rollout must change nothing more. It is no `DecubeError`, which would roll it back."""


class RolloutLock:
    """The right of one attempt of a deployment to change its application."""

    def __init__(
        self,
        api: KubernetesClient,
        records: OperationRecords[Deployment],
        running: RunningOperation[Deployment],
    ) -> None:
        self._api, self._records, self._running = api, records, running
        self._renew_at_s = 0.0

    async def require_held(self) -> Revision:
        """Return the revision, and renew its lock when that is due. Raises `LockLost`."""
        record = self._running.record
        await self.read_operation()
        if (revision := await self.read_revision()) is None:
            raise LockLost(f"its revision {record.revision.number} is missing or was changed")
        if self._is_renewal_due():
            with suppress(Conflict):  # The next check finds what has changed.
                await revisions.save(self._api, revision, "deploying")
                self._renew_at_s = self._records.clock.monotonic_s() + revisions.RENEWAL_S
        # A client of 0.7.0 takes a lock that has expired, as during a long failover.
        if await revisions.has_successor(self._api, revision):
            raise LockLost(f"revision {revision.number + 1} has replaced it")
        return revision

    async def renew(self) -> None:
        """Renew the lock when that is due. Raises `LockLost`."""
        if self._is_renewal_due():
            await self.require_held()

    async def read_operation(self) -> Deployment:
        """Return the stored operation. Raises `LockLost` if another attempt has it."""
        record = self._running.record
        row = await self._records.get(record.namespace, record.id)
        if row is None or not self._running.is_own(row):
            raise LockLost("another leader has taken it over")
        return row

    async def read_revision(self) -> Revision | None:
        """Return the revision if it is as the user has sent it."""
        record = self._running.record
        with suppress(NotFound, Corrupt):
            revision = await revisions.read_revision(
                self._api, record.namespace, record.application, record.revision.number
            )
            if (revision.operation, revision.digest()) == (record.id, record.revision.digest):
                return revision
        return None

    def _is_renewal_due(self) -> bool:
        return self._records.clock.monotonic_s() >= self._renew_at_s


@dataclass(frozen=True)
class LockedApplication(Application):
    """An application whose objects change only while the lock is held. Raises `LockLost` too."""

    lock: RolloutLock

    async def take_over(self, attempt: str) -> None:
        """Make the writes fail that an earlier holder of the lock may be about to send."""
        patch = {"metadata": {"labels": {_TAKEOVER_LABEL: attempt}}}
        for obj in (await self.read()).values():
            with suppress(NotFound):
                name = obj["metadata"]["name"]
                await self.api.patch(RESOURCES[obj["kind"]], self.namespace, name, patch)

    async def apply(self, obj: Object, *, dry_run: bool = False) -> Object:
        """Create or update an object."""
        apply = super().apply

        async def write(stored: Object | None) -> Object:
            version = {"resourceVersion": stored["metadata"]["resourceVersion"]} if stored else {}
            return await apply(obj | {"metadata": obj["metadata"] | version}, dry_run=dry_run)

        return await self._write_fenced(obj, write)

    async def delete(self, obj: Object, *, if_unchanged: bool = True) -> None:
        """Delete a stored object, unless another one has taken its name."""
        delete = super().delete

        async def write(stored: Object | None) -> None:
            if stored and stored["metadata"]["uid"] == obj["metadata"]["uid"]:
                await delete(stored, if_unchanged=if_unchanged)

        await self._write_fenced(obj, write)

    async def delete_pod(self, pod: Object) -> None:
        """Delete one of its pods."""
        await self.lock.require_held()
        await super().delete_pod(pod)

    async def _write_fenced[T](
        self, obj: Object, write: Callable[[Object | None], Awaitable[T]]
    ) -> T:
        async def try_once() -> T:
            stored = await self.get(obj)
            await self.lock.require_held()
            return await write(stored)

        for _ in range(_WRITE_TRIES - 1):
            with suppress(Conflict):
                return await try_once()
        return await try_once()
