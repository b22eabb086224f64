"""Stops a deleted or killed pod, like the kubelet's `SyncTerminatingPod` and `SyncTerminatedPod`.

The status is reported until the last container has exited. Then the volumes are torn down, and the
final status is written. A sync can fail or be cancelled at any point, and the next one resumes.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, Protocol

from decube.agent.monitoring.last_logs import describe_failure
from decube.agent.pods.status_manager import PodStateProvider
from decube.agent.pods.termination import pod_with_sandbox_ips_if_known, stop_pod
from decube.agent.runtime.plan import has_pod_succeeded
from decube.kit.errors import DecubeError
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from decube.agent.pods.context import PodWorkerDependencies
    from decube.agent.pods.status_manager import PodStatusManager
    from decube.agent.runtime.state import PodRuntimeState, WaitingReason

POD_REMOVED: Final = -1.0
"""The result of a sync, in place of a requeue delay, once the pod is completely removed."""
_UNREADABLE_REQUEUE_S: Final = 5.0


class TerminatingPodWorker(PodStateProvider, Protocol):
    """The part of `PodWorker` that `TerminatingPodSyncer` uses."""

    is_static: bool

    @property
    def is_deleted(self) -> bool:
        """Whether the pod is terminating, or gone from the API."""

    def grace_period_s(self) -> float:
        """Return the termination grace period in seconds."""

    async def read_runtime_state(self) -> PodRuntimeState:
        """Read the pod's sandboxes and containers from the runtime."""

    async def report_status_until_cancelled(self) -> None:
        """Report the pod's status after each change."""


class TerminatingPodSyncer:
    """Stops the containers of a worker's pod, frees its resources and writes its final status."""

    def __init__(
        self,
        node: PodWorkerDependencies,
        worker: TerminatingPodWorker,
        status: PodStatusManager,
        waiting_reasons: dict[str, WaitingReason],
    ) -> None:
        self.has_stopped = asyncio.Event()
        self.has_reported_stop = asyncio.Event()
        self.has_nothing_to_stop = False
        self._node = node
        self._worker = worker
        self._status = status
        self._waiting_reasons = waiting_reasons
        self._stop_started_s: float | None = None
        self._has_succeeded_before_stop = False
        """If so, a kill does not fail the pod, whose Job would otherwise run it again."""
        self._failure_before_stop = ""

    def reset(self) -> None:
        """Forget a termination that a backup restore or a cancelled node shutdown has undone."""
        self._stop_started_s = self._status.final_state = None
        self.has_nothing_to_stop = False
        self.has_stopped.clear()
        self.has_reported_stop.clear()

    async def sync(self, state: PodRuntimeState) -> float | None:
        """Sync a terminating pod. Raises `DecubeError`.

        Returns the seconds until the next sync, None if no requeue is needed, or `POD_REMOVED`.
        """
        node, worker = self._node, self._worker
        may_exist = worker.is_gone and state.sandboxes and not worker.is_static
        if may_exist and await node.is_pod_corrupt_in_api_server(worker.pod):
            self.has_nothing_to_stop = True
            return _UNREADABLE_REQUEUE_S  # Lists omit it only because it cannot be decoded.
        self.has_nothing_to_stop = all(item.state == "exited" for item in state.containers)
        if self._status.final_state is None:
            await self._stop_containers(state)
            if not worker.is_stopping:  # A restore has undone the deletion.
                return 0.0
        try:
            await self._sync_terminated_pod(state)
        finally:
            self.has_stopped.set()
            self.has_reported_stop.set()
        if worker.is_gone:
            return POD_REMOVED
        # The worker remains while finalizers keep the pod, because it knows the final status.
        if worker.is_deleted and worker.pod["metadata"].get("deletionGracePeriodSeconds") != 0:
            await node.delete_pod_from_api_server(worker.pod)
        return None

    async def _stop_containers(self, state: PodRuntimeState) -> None:
        """Stop the pod within its grace period, and report its status meanwhile."""
        worker = self._worker
        self._waiting_reasons.clear()  # No container starts again.
        if self._stop_started_s is None:
            self._stop_started_s = asyncio.get_running_loop().time()
            self._has_succeeded_before_stop = has_pod_succeeded(worker.pod, state)
            self._failure_before_stop = describe_failure(worker.pod, state.containers)
        deadline_s = self._stop_started_s + worker.grace_period_s()
        pod = pod_with_sandbox_ips_if_known(self._node, worker.pod, self._status.pod_ips)
        reporter = asyncio.create_task(self._report_status_while_stopping(state), name="pod-status")
        try:
            await stop_pod(self._node, pod, state, deadline_s)
        except DecubeError as error:
            message = f"error killing pod: {error.message}"
            self._node.events.record_pod_event(pod, "FailedKillPod", message, is_warning=True)
            raise
        finally:
            await cancel_and_wait(reporter)

    async def _report_status_while_stopping(self, state: PodRuntimeState) -> None:
        if any(instance.state == "running" for instance in state.containers):
            await self._worker.report_status_until_cancelled()

    async def _sync_terminated_pod(self, state: PodRuntimeState) -> None:
        """Free a stopped pod's resources, and report its terminal phase."""
        worker = self._worker
        if self._status.final_state is None:
            await self._clean_up_terminated_pod()
        is_evicted = worker.kill_request is not None and worker.kill_request.is_eviction
        if is_evicted:  # The API server may be on the same full disk.
            await self._remove_containers_and_logs(state)
        self.has_stopped.set()
        failure = None if self._has_succeeded_before_stop else worker.kill_request
        await self._status.write_final_status(failure)
        if worker.is_deleted and not is_evicted:
            await self._remove_containers_and_logs(state)

    async def _clean_up_terminated_pod(self) -> None:
        node, worker, request = self._node, self._worker, self._worker.kill_request
        node.fences.release(worker.pod)
        state = await worker.read_runtime_state()
        # A CSI driver may take long, or fail.
        await self._status.update_status_and_wait(state, is_forced=True)
        if request is not None and request.is_temporary and not worker.is_deleted:
            await node.volumes.unmount_volumes(worker.pod)
            return
        await node.unnamed_volumes.after_end(worker.pod, state)
        await node.release_devices(worker.pod)
        await node.volumes.tear_down(worker.pod)
        self._status.set_final_runtime_state(state)

    async def _remove_containers_and_logs(self, state: PodRuntimeState) -> None:
        request, instances = (
            self._worker.kill_request,
            (self._status.final_state or state).containers,
        )
        failure = f"{request.reason}: {request.message}" if request else self._failure_before_stop
        await self._node.last_logs.record(self._worker.pod, instances, failure, state.sandboxes)
        for sandbox in state.sandboxes:
            await self._node.runtime.remove_sandbox(sandbox.id)
        self._node.remove_pod_logs_and_cached_state(self._worker.pod)
