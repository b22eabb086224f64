"""Runs each deployment as the user who has asked for it, from the stage that its row has.

Every stage can be repeated. What decides the result is stored before it has an effect: `pruning`
before the first deletion of what only the previous revision needs, and `restoring` before its
objects return.
"""

from __future__ import annotations

import math
from datetime import timedelta
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.applications import revisions
from decube.applications.databases.conversion import Conversions
from decube.applications.deployments.expiry import READ_AFTER_END
from decube.applications.deployments.lock import LockedApplication, LockLost, RolloutLock
from decube.applications.deployments.old_values import hide_old_values
from decube.applications.deployments.reports import RolloutReports
from decube.applications.deployments.types import Deployment
from decube.applications.objects import external_claims, is_external, own_claims
from decube.applications.rollout import (
    Rollout,
    RolloutFailed,
    objects_of_revision,
    objects_to_restore,
)
from decube.client.kubernetes.own_api import connect
from decube.kit.errors import Conflict, Corrupt, DecubeError, Exhausted, Unavailable
from decube.operations.steps import OperationSteps

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.applications.deployments.service import DeploymentService
    from decube.applications.deployments.types import Removal
    from decube.applications.revisions import Revision
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object
    from decube.operations.records import OperationRecords
    from decube.operations.steps import RunningOperation

_WITH_FIRST_ONES_MAX: Final = 2000
_SILENCE_MAX: Final = timedelta(days=1)
_REVISION_WAIT_S: Final = 10.0
_REVISION_POLL_S: Final = 0.05
_RESTORE_TIMEOUT_S_MIN: Final = 120.0
_OUTAGE_S_MAX: Final = 120.0
_RETRY_S: Final = 1.0


class DeploymentSteps(OperationSteps[Deployment]):
    """Gives the stages of deployments to the leader's runner."""

    running_max = 200
    """A rollout mostly waits for its pods."""

    def __init__(self, service: DeploymentService) -> None:
        self._service = service

    async def run(self, running: RunningOperation[Deployment]) -> Deployment:
        """Continue a deployment from its stored stage."""
        with self._service.connect_as(running.record, running.record.namespace) as api:
            try:
                await _Attempt(api, self._service, running).run()
            except LockLost as lost:
                errors = (*running.record.errors, f"the deployment has stopped: {lost}")
                return replace(running.record, phase="Failed", errors=errors)
        return replace(running.record, phase="Failed" if running.record.errors else "Succeeded")

    async def cancel(
        self,
        records: OperationRecords[Deployment],  # noqa: ARG002 - the service has them
        operation: Deployment,
        by: str,
    ) -> None:
        """Let the deployment restore the previous revision."""
        await self._service.cancel(operation.status(), by)

    def has_room(self, running: int, of_namespace: int) -> bool:
        """Let a namespace hold as many slots as stay free, and one even if none is."""
        if not of_namespace:
            return running < _WITH_FIRST_ONES_MAX
        return of_namespace < self.running_max - running

    def locks(self, operation: Deployment) -> set[str]:
        """Return its application."""
        return {f"{operation.namespace}/{operation.application}"}

    def silence_max(self, operation: Deployment) -> timedelta:  # noqa: ARG002
        """Continue also after a long power cut, since half a rollout serves nobody."""
        return _SILENCE_MAX

    def expires(self, ended: Deployment) -> bool:
        """Keep a deployment until its client has seen the result, also if many have ended since."""
        return self._service.records.clock.now() - ended.updated_at > READ_AFTER_END


class _Attempt:
    """The work of one leader on one deployment. All methods raise `LockLost`."""

    def __init__(
        self,
        api: KubernetesClient,
        service: DeploymentService,
        running: RunningOperation[Deployment],
    ) -> None:
        self._service, records = service, service.records
        self._api, self._running, self._clock = api, running, records.clock
        self._lock = RolloutLock(api, records, running)
        record = running.record
        self._application = LockedApplication(api, record.namespace, record.application, self._lock)
        self._reports = RolloutReports(self._application, running)
        self._rollout = Rollout(self._application, self._reports, self._checkpoint)

    @property
    def _record(self) -> Deployment:
        return self._running.record

    async def run(self) -> None:
        if self._record.stage != "ending":
            await self._repeat_in_outage(self._acquire)
        if self._record.stage == "applying" and self._record.removal:
            await self._remove_or_fail(self._record.removal)
        if self._record.stage == "applying":
            await self._apply_or_fail()
        if self._record.stage == "pruning" and (user := self._record.cancelled_by):
            await self._save(stage="restoring", errors=(f"{user} has cancelled the deployment",))
        if self._record.stage == "pruning":
            await self._prune_or_fail()
        if self._record.stage == "restoring":
            await self._save(stage="ending", notes=(await self._recover(),))
        await self._repeat_in_outage(self._release)

    async def _acquire(self) -> None:
        """Wait for the revision, which the request stores after the operation."""
        record, deadline_s = self._record, self._clock.monotonic_s() + _REVISION_WAIT_S
        while not await self._lock.read_revision() and self._clock.monotonic_s() < deadline_s:
            await self._clock.sleep(_REVISION_POLL_S)
        await self._lock.require_held()
        if record.attempts > 1 or record.follows_interruption:
            await self._application.take_over(f"{record.id}-{record.attempts}")

    async def _apply_or_fail(self) -> None:
        try:
            await self._repeat_in_outage(self._apply)
        except DecubeError as error:
            await self._save(stage="restoring", errors=(error.message,), error_code=error.code)
        else:
            await self._save(stage="pruning")

    async def _apply(self) -> None:
        await self._checkpoint()
        objects = await self._objects_to_apply(await self._lock.require_held())
        await self._application.mark_claims(external_claims(objects), as_external=True)
        await self._converge(objects, self._record.timeout_s)

    async def _converge(self, objects: list[Object], timeout_s: float) -> None:
        if (earlier := self._record.earlier) is None:
            earlier = await self._rollout.read_earlier()
            await self._reports.save(earlier=earlier)
        with connect(self._service.kubeconfig) as admin:
            conversions = Conversions(self._application, admin, self._report_wait, self._clock)
            await conversions.run(objects, timeout_s)
        await self._rollout.converge(objects, timeout_s, earlier)

    async def _report_wait(self, service: str, text: str) -> None:
        self._reports.progress(service, text)
        await self._checkpoint()

    async def _objects_to_apply(self, revision: Revision) -> list[Object]:
        if not self._record.is_rollback:
            return revision.objects
        claims = await self._application.read(["PersistentVolumeClaim"])
        return objects_to_restore(revision.objects, claims)

    async def _prune_or_fail(self) -> None:
        try:
            await self._repeat_in_outage(self._prune)
        except DecubeError as error:
            outcome = f"revision {self._record.running_number} is running, beside former objects"
            failure = {"errors": (error.message,), "error_code": error.code, "notes": (outcome,)}
            await self._save(stage="ending", has_converged=True, **failure)
        else:
            await self._save(stage="ending", has_converged=True)

    async def _prune(self) -> None:
        history, revision = await self._read_earlier_revisions(), await self._lock.require_held()
        revision.state = "deployed"
        await self._service.trusted.add(revision)
        with connect(self._service.kubeconfig) as admin:
            await hide_old_values(
                self._application, admin, self._service.trusted, history, revision
            )
        history += [] if self._record.is_repeated else [revision]
        await self._rollout.prune(revision.objects, await revisions.trim(self._api, history))
        if not self._record.is_rollback:  # Only the file takes an external volume back.
            await self._application.mark_claims(own_claims(revision.objects), as_external=False)

    async def _recover(self) -> str:
        """Restore the previous revision, and return what runs now."""
        if (previous := self._record.previous) is None:
            return "its objects stay for inspection; correct the cause, and deploy again"
        self._reports.progress(self._record.application, f"restoring revision {previous.number}")
        try:
            await self._repeat_in_outage(self._restore)
        except DecubeError as error:
            return f"the previous revision does not run either: {error.message}"
        advice = "" if self._record.cancelled_by else "; correct the cause, and try again"
        return f"revision {previous.number} is running{advice}"

    async def _restore(self) -> None:
        history, failed = await self._read_earlier_revisions(), await self._lock.require_held()
        previous, pinned = revisions.last_deployed(history), self._record.previous
        if previous is None or pinned is None or previous.digest() != pinned.digest:
            raise Corrupt("its ConfigMap was deleted or changed")
        revisions.require_intact(previous)
        claims = await self._application.read(["PersistentVolumeClaim"])
        objects = await objects_of_revision(self._application, previous, [*history, failed])
        timeout_s = max(self._record.timeout_s, _RESTORE_TIMEOUT_S_MIN)
        await self._converge(objects_to_restore(objects, claims), timeout_s)
        await self._rollout.prune(objects, await revisions.trim(self._api, [*history, failed]))

    async def _remove_or_fail(self, removal: Removal) -> None:
        try:
            await self._repeat_in_outage(lambda: self._remove(removal))
        except DecubeError as error:
            await self._save(stage="ending", errors=(error.message,), error_code=error.code)
        else:
            await self._save(stage="ending")

    async def _remove(self, removal: Removal) -> None:
        if not removal.volumes:
            await self._rollout.keep_unsaved_files()
        objects = dict(reversed((await self._application.read()).items()))
        kept = tuple(
            reference
            for reference, obj in objects.items()
            if obj["kind"] == "PersistentVolumeClaim" and (not removal.volumes or is_external(obj))
        )
        doomed = [reference for reference in objects if reference not in kept]
        deleted = tuple(dict.fromkeys((*removal.deleted, *doomed)))
        await self._reports.save(removal=replace(removal, deleted=deleted, kept=kept))
        for reference in doomed:
            await self._application.delete(objects[reference])
        for revision in await self._read_earlier_revisions():
            await self._lock.require_held()
            await revisions.delete(self._api, revision)

    async def _release(self) -> None:
        """Store the result in the revision, unless an earlier attempt has done that."""
        record = await self._lock.read_operation()
        revision = await self._lock.read_revision()
        if revision is None or revision.state in ("deployed", "failed"):
            return
        if record.removal or (record.has_converged and record.is_repeated):
            await revisions.delete(self._api, revision)
        elif record.has_converged:
            await revisions.save(self._api, revision, "deployed")
        else:
            revision.note = record.errors[0]
            await revisions.save(self._api, revision, "failed")
            await revisions.trim(self._api, [*await self._read_earlier_revisions(), revision])

    async def _read_earlier_revisions(self) -> list[Revision]:
        record = self._record
        history = await revisions.read_revisions(self._api, record.namespace, record.application)
        return [revision for revision in history if revision.number < record.revision.number]

    async def _checkpoint(self) -> None:
        """Store the reports, and keep the lock. Raises `Conflict` after a cancellation."""
        stored = await self._lock.read_operation()
        await self._reports.save()
        await self._lock.renew()
        if stored.cancelled_by and stored.stage == "applying":
            raise Conflict(f"{stored.cancelled_by} has cancelled the deployment")

    async def _save(self, **changes: object) -> None:
        """Begin the next stage."""
        await self._repeat_in_outage(lambda: self._reports.save(earlier=None, **changes))

    async def _repeat_in_outage(self, step: Callable[[], Awaitable[None]]) -> None:
        """Run a step again while the store or the API is away, which the pods do not notice."""
        deadline_s = math.inf
        while True:
            try:
                return await step()
            except RolloutFailed:
                raise
            except Unavailable, Exhausted:
                deadline_s = min(deadline_s, self._clock.monotonic_s() + _OUTAGE_S_MAX)
                if self._clock.monotonic_s() >= deadline_s:
                    raise
            await self._clock.sleep(_RETRY_S)
