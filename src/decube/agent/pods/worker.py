"""The pod worker: one task that syncs a pod from its admission to its removal.

Each sync reads the runtime state, plans, executes the actions and reports the status. A pod stops
when it is deleted, or when the node kills it. That cancels a sync in progress, such as a long image
pull; `sync_terminating.py` has the syncs that follow.
"""

from __future__ import annotations

import asyncio
import math
from contextlib import suppress
from datetime import datetime
from typing import TYPE_CHECKING, Final, NamedTuple

import structlog

from decube.agent.pods.resize import PodResizer
from decube.agent.pods.status_manager import PodStatusManager
from decube.agent.pods.sync import PodSyncer
from decube.agent.pods.sync_terminating import POD_REMOVED, TerminatingPodSyncer
from decube.agent.pods.termination import (
    ORPHAN_GRACE_PERIOD_S,
    PodKillRequest,
    deletion_grace_period_s,
)
from decube.agent.runtime.logs import ensure_container_log_symlinks
from decube.agent.runtime.plan import (
    PodAction,
    is_non_restartable_pod_missing_sandbox,
    plan_pod_sync,
)
from decube.agent.runtime.reported_state import restore_containers_from_api_status
from decube.agent.runtime.state import ContainerStartError, PodRuntimeState
from decube.agent.runtime.status import crash_loop_backoff_reason, status_delay_for_kubectl_attach_s
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import DecubeError
from decube.kit.tasks import is_being_cancelled, run_all, wait_at_most, wait_for_any
from decube.kube.docker.pods import containers_to_restart
from decube.kube.metadata import is_terminating, key_of, uid_of
from decube.kube.placement.pods import is_prefetch
from decube.kube.pods import host_ports_of, is_scheduled, is_team_pod, is_terminal

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from decube.agent.node_state.admission import PodRejection
    from decube.agent.pods.context import PodWorkerDependencies
    from decube.cri.types import ContainerInstance
    from decube.kube.api import Pod

_ERROR_BACKOFF: Final = BackoffPolicy(initial_s=0.5, max_s=30.0)
_REJECTED_STATIC_POD_REQUEUE_S: Final = 10.0
_PREEMPTION_WAIT_S_MAX: Final = 60.0
_DEADLINE_EXCEEDED: Final = PodKillRequest(
    "DeadlineExceeded", "Pod was active on the node longer than the specified deadline"
)
_LOST: Final = PodKillRequest(
    "ContainerStatusUnknown",
    "The pod has run before, and its result is unknown: the node does not have it",
)
_PREEMPTED: Final = PodKillRequest(
    "Preempting", "Preempted in order to admit critical pod", is_disruption=True
)

_log = structlog.get_logger("decube.agent")


class PodAdmitResult(NamedTuple):
    """The result of kubelet admission: the rejection, if any, and the pods to preempt."""

    rejection: PodRejection | None
    victims: Sequence[PodWorker] = ()


class PodWorker:
    """Syncs one pod from its admission to its removal, like a pod worker of the kubelet."""

    def __init__(  # noqa: PLR0913 - the checks against other pods
        self,
        node: PodWorkerDependencies,
        pod: Pod,
        admit: Callable[[PodWorker], Awaitable[PodAdmitResult]],
        find_resize_deferral: Callable[[Pod], str],
        require_released_claims: Callable[[Pod], Awaitable[None]],
        *,
        is_gone: bool = False,
    ) -> None:
        self.pod = pod
        self.is_gone = is_gone
        self.is_static = uid_of(pod) in node.static_pods.pods
        self._node = node
        self._needs_sync = asyncio.Event()
        self._sync_task: asyncio.Task[float | None] | None = None
        self._state_of_executing_plan: PodRuntimeState | None = None
        self._waiting_reasons = node.waiting_reasons.setdefault(uid_of(pod), {})
        self._resizer = PodResizer(node, pod, lambda: find_resize_deferral(self.pod))
        self._syncer = PodSyncer(
            node, self._waiting_reasons, self._resizer, require_released_claims
        )
        self._status = PodStatusManager(node, self, self._waiting_reasons, self._resizer)
        self._terminating = TerminatingPodSyncer(node, self, self._status, self._waiting_reasons)
        self.has_stopped = self._terminating.has_stopped
        """Set when a deleted or killed pod has freed its resources, even without the API server."""
        self.has_reported_stop = self._terminating.has_reported_stop
        """Set after that, when the write of its final status has succeeded or failed."""
        self._backoff = Backoff(_ERROR_BACKOFF)
        self._linked_ids: set[str] = set()
        self._admit = admit
        self._rejection: PodRejection | None = None
        self.is_admitted = "startTime" in pod.get("status", {})
        self.kill_request: PodKillRequest | None = None

    @property
    def is_active(self) -> bool:
        """Whether the pod still counts against the node's allocatable resources and host ports."""
        if self.is_gone or self._rejection is not None or is_terminal(self.pod):
            return False
        return self.is_admitted or is_scheduled(self.pod)

    @property
    def allocated_pod(self) -> Pod:
        """The pod with its allocated resources, which lag behind the spec in a pending resize."""
        return self._resizer.allocated_pod(self.pod)

    @property
    def has_deferred_resize(self) -> bool:
        """Whether the pod's in-place resize is `Deferred` until other pods free resources."""
        return bool(self._resizer.deferral) and not self.is_stopping

    @property
    def is_deleted(self) -> bool:
        """Whether the pod is terminating, or gone from the API."""
        return self.is_gone or is_terminating(self.pod)

    @property
    def is_stopping(self) -> bool:
        """Whether the pod is deleted, or the node has killed it."""
        return self.is_deleted or self.kill_request is not None

    @property
    def is_gone_from_api_but_still_running(self) -> bool:
        """Whether the pod is gone from the API, but its containers have yet to stop."""
        is_over = self._terminating.has_nothing_to_stop or self.has_stopped.is_set()
        return self.is_gone and not is_over

    def update(self, pod: Pod | None) -> None:
        """Request a sync with a new version of the pod, or with None if the pod was deleted."""
        old_grace_s = self.grace_period_s()
        self.is_gone = pod is None
        self.pod = pod or self.pod
        self._request_sync(is_urgent=self.grace_period_s() < old_grace_s)

    def kill(self, request: PodKillRequest) -> None:
        """Stop the pod and fail it. A second request can only shorten the grace period."""
        if self.kill_request is None and not request.is_temporary:
            self._node.events.record_pod_event(
                self.pod, request.reason, request.message, is_warning=True
            )
        old_grace_s, first = self.grace_period_s(), self.kill_request or request
        self.kill_request = first._replace(grace_s_max=min(first.grace_s_max, request.grace_s_max))
        self._request_sync(is_urgent=self.grace_period_s() < old_grace_s)

    def resume_after_cancelled_node_shutdown(self) -> None:
        """Restart the pod after a temporary stop, such as for a node shutdown that was aborted."""
        if self.kill_request is not None and self.kill_request.is_temporary:
            self.kill_request = None
            self._request_sync(is_urgent=True)

    def wake(self) -> None:
        """Request a sync, after a change of the pod's containers or probe results."""
        self._needs_sync.set()
        # Readiness must not wait for a pull, hook or grace period. A newer runtime state would
        # report a container as ready during its `postStart` hook.
        if self._state_of_executing_plan is not None:
            self._status.queue_status_update(self._state_of_executing_plan)

    def _request_sync(self, *, is_urgent: bool) -> None:
        if is_urgent and self._sync_task is not None:
            self._sync_task.cancel()
        self._needs_sync.set()

    def grace_period_s(self) -> float:
        """Return the termination grace period in seconds; infinite if the pod is not stopping."""
        if not self.is_stopping:
            return math.inf
        limit_s = math.inf if self.kill_request is None else self.kill_request.grace_s_max
        if self.is_gone and is_team_pod(self.pod):  # Neither its quota nor the scheduler counts it.
            limit_s = min(limit_s, ORPHAN_GRACE_PERIOD_S)
        return min(limit_s, deletion_grace_period_s(self.pod))

    async def run(self) -> None:
        """Sync until the pod is completely removed, like the kubelet's `podWorkerLoop`."""
        try:
            await self._sync_until_removed()
        finally:
            self._status.close()

    async def _sync_until_removed(self) -> None:
        while True:
            if self._seconds_to_active_deadline() <= 0:
                self.kill(_DEADLINE_EXCEEDED)
            self._needs_sync.clear()
            self._sync_task = asyncio.create_task(self._sync_pod(), name="pod-sync")
            requeue_after_s: float | None = 0.0
            try:
                with self._node.metrics.measure_duration(
                    "pod_worker_duration_seconds", operation_type="sync"
                ):
                    requeue_after_s = await self._sync_task
                self._backoff.reset()
            except asyncio.CancelledError:
                if is_being_cancelled():
                    self._sync_task.cancel()
                    raise
            except DecubeError as error:
                requeue_after_s = self._backoff.next_delay_s()
                _log.warning(
                    "pod sync failed, retrying", pod=self._namespaced_pod_name, error=error.message
                )
            except Exception:  # noqa: BLE001 - the root of the pod's task
                requeue_after_s = self._backoff.next_delay_s()
                _log.exception("pod sync failed unexpectedly", pod=self._namespaced_pod_name)
            if requeue_after_s == POD_REMOVED:
                return
            await self._wait_for_next_sync(requeue_after_s)

    async def _wait_for_next_sync(self, requeue_after_s: float | None) -> None:
        delay_s = math.inf if requeue_after_s is None else requeue_after_s
        delay_s = min(delay_s, self._seconds_to_active_deadline())
        await wait_at_most(self._needs_sync.wait(), None if delay_s == math.inf else delay_s)

    def _seconds_to_active_deadline(self) -> float:
        """Return the time left until `activeDeadlineSeconds`, infinite if no deadline applies."""
        start_time = self.pod.get("status", {}).get("startTime")
        deadline_s = self.pod["spec"].get("activeDeadlineSeconds")
        if deadline_s is None or not start_time or is_terminal(self.pod) or self.is_stopping:
            return math.inf
        age = self._node.clock.now() - datetime.fromisoformat(start_time)
        return deadline_s - age.total_seconds()

    @property
    def _namespaced_pod_name(self) -> str:
        return "/".join(key_of(self.pod))

    async def read_runtime_state(self) -> PodRuntimeState:
        """Read the pod's sandboxes and containers from the runtime, and sync its `hostPort` rules.

        For a non-static pod, the result includes containers in `pod.status` that the runtime has
        lost.
        """
        state = await self._node.read_pod_runtime_state(uid_of(self.pod))
        state = self._resizer.mark_containers_to_restart(state)
        state = state._replace(
            interrupted_ids=frozenset(self._syncer.interrupted_ids.values()),
            replaced_ids=frozenset(self._syncer.replaced_ids.values()),
            requested_ids=containers_to_restart(self.pod),
        )
        await self._sync_host_ports(state)
        if self.is_static:
            return state
        return restore_containers_from_api_status(self.pod, state, self._node.now_ns())

    async def _sync_host_ports(self, state: PodRuntimeState) -> None:
        """Keep the pod's host ports open for exactly as long as it has a ready sandbox."""
        has_ports = state.ready_sandbox is not None and host_ports_of(self.pod["spec"])
        ips = await self._status.determine_pod_ips(state) if has_ports else []
        self._node.host_ports.track_pod(self.pod, ips)

    async def _sync_pod(self) -> float | None:
        """Sync the pod once, and return the seconds until the next sync.

        Returns None if no requeue is needed, and `POD_REMOVED` once nothing is left of the pod.
        """
        state = await self.read_runtime_state()
        self._symlink_logs_of_new_containers(state)
        if self.is_stopping:
            with suppress(DecubeError):  # It needs its network for the grace period.
                await self._keep_fences(state)
            return await self._terminating.sync(state)
        self._terminating.reset()
        if not await self._admit_or_fail_pod(state):
            return _REJECTED_STATIC_POD_REQUEUE_S if self.is_static else None
        if is_prefetch(self.pod) and not state.sandboxes and not self.is_static:
            if not is_terminal(self.pod):
                await self._status.update_status_and_wait(state)
                status = await self._node.prefetcher.serve(self.pod, self._node.name)
                self.pod = await self._node.patch_pod_status(self.pod, status)
            return None
        if not self.is_static and is_non_restartable_pod_missing_sandbox(self.pod, state):
            self.kill(_LOST)
            return 0.0
        resize_after_s = (
            None if is_terminal(self.pod) else await self._resizer.sync(self.pod, state)
        )
        await self._adopt_running_pod(state)
        await self._node.unnamed_volumes.observe(self.pod, state)
        after_s = await self._sync_admitted_pod(self._resizer.mark_containers_to_restart(state))
        return min((s for s in (after_s, resize_after_s) if s is not None), default=None)

    def _symlink_logs_of_new_containers(self, state: PodRuntimeState) -> None:
        started = [instance for instance in state.containers if instance.state != "created"]
        if new := [instance for instance in started if instance.id not in self._linked_ids]:
            ensure_container_log_symlinks(self.pod, new, self._node.config.log_root)
            self._linked_ids = {instance.id for instance in started}

    async def _sync_admitted_pod(self, state: PodRuntimeState) -> float | None:
        """Start and stop the pod's containers, like the kubelet's `SyncPod`."""
        node = self._node
        self._status.sync_probes(state)  # The plan waits for the startup probe of a new sidecar.
        plan = plan_pod_sync(
            self.allocated_pod,
            state,
            node.prober.startup_and_liveness_result,
            node.now_ns(),
            has_outdated_ip=node.pod_cidrs.detect_outdated_pod_ips(self._status.pod_ips),
        )
        for instance in plan.backing_off:
            self._record_crash_loop_backoff(instance)
        if not plan.actions:
            if delay_s := status_delay_for_kubectl_attach_s(self.pod, state, node.now_ns()):
                return delay_s
            await self._status.update_status_and_wait(state)
            if is_terminal(self.pod):
                node.fences.release(self.pod)
                await node.release_devices(self.pod)
                if not self.is_static:
                    await node.volumes.tear_down(self.pod)
            return await self._cache_api_objects_for_restart_while_idle(state, plan.requeue_after_s)
        # Actions are slow, so the status that the previous sync produced is written meanwhile.
        self._status.queue_status_update(state)
        self._state_of_executing_plan = state
        try:
            retry_after_s = await self._execute_sync_plan(plan.actions, state)
        finally:
            self._state_of_executing_plan = None
        await self._status.wait_for_status_update()
        if retry_after_s is None:
            return 0.0
        await self._status.update_status_and_wait(await self.read_runtime_state())
        return min(retry_after_s, plan.requeue_after_s or retry_after_s)

    async def _cache_api_objects_for_restart_while_idle(
        self, state: PodRuntimeState, requeue_after_s: float | None
    ) -> float | None:
        """Cache the API objects that container restarts need. Return the remaining requeue delay.

        Stops as soon as the next sync is due, because the API server may hang.
        """
        if not (containers := self._syncer.running_containers_without_cached_env(self.pod, state)):
            return requeue_after_s
        clock = self._node.clock
        started_s = clock.monotonic_s()
        await wait_for_any(
            self._syncer.cache_api_objects_for_container_restart(
                self.allocated_pod, containers, self._status.pod_ips
            ),
            self._wait_for_next_sync(requeue_after_s),
        )
        if requeue_after_s is None:
            return None
        return max(0.0, started_s + requeue_after_s - clock.monotonic_s())

    def _record_crash_loop_backoff(self, instance: ContainerInstance) -> None:
        name, reason = instance.name, crash_loop_backoff_reason(instance, self.pod)
        if self._waiting_reasons.get(name) != reason:
            self._waiting_reasons[name] = reason
            message = f"Back-off restarting failed container {name}"
            self._node.events.record_pod_event(self.pod, "BackOff", message, container=name)

    async def _admit_or_fail_pod(self, state: PodRuntimeState) -> bool:
        """Return whether the pod is admitted. A rejected pod fails without container statuses.

        A static pod has no controller that would replace it, so its rejection is not final.
        """
        if self.is_admitted or state.sandboxes:
            self.is_admitted = True
            return True
        if is_terminal(self.pod):
            return False
        if self._rejection is None or self.is_static:
            self._rejection, victims = await self._admit(self)
            if self._rejection is None:
                self.is_admitted = True
                await self._preempt_pods(victims)
                return True
        failed = self._rejection.status(self.pod)
        if self.pod.get("status", {}).get("message") != failed["message"]:
            await self._node.patch_pod_status(self.pod, failed)
            self._node.events.record_pod_event(self.pod, *self._rejection, is_warning=True)
        return False

    async def _preempt_pods(self, victims: Sequence[PodWorker]) -> None:
        for victim in victims:
            victim.kill(_PREEMPTED)
        await wait_until_pods_stop(victims, _PREEMPTION_WAIT_S_MAX)

    async def report_status_until_cancelled(self) -> None:
        """Keep reporting container readiness and exits while the pod stops and no sync runs."""
        while True:
            self._needs_sync.clear()
            retry_after_s = None
            try:
                await self._status.update_status_and_wait(await self.read_runtime_state())
            except DecubeError:
                retry_after_s = self._backoff.next_delay_s()
            await wait_at_most(self._needs_sync.wait(), retry_after_s)

    async def _adopt_running_pod(self, state: PodRuntimeState) -> None:
        """Track the IP and volumes of an already running pod, as after an agent restart."""
        if state.ready_sandbox is None:
            return
        if ips := await self._status.determine_pod_ips(state):
            self._node.track_pod_for_network_policies(self.pod, tuple(ips))
        await self._node.volumes.adopt_running_pod(self.allocated_pod)
        await self._keep_fences(state)

    async def _keep_fences(self, state: PodRuntimeState) -> None:
        if (sandbox := state.ready_sandbox) is not None and not self.is_gone:
            ips = await self._status.determine_pod_ips(state)
            await self._node.fences.adopt(self.pod, sandbox.id, ips)

    async def _execute_sync_plan(
        self, actions: Sequence[PodAction], state: PodRuntimeState
    ) -> float | None:
        """Execute the planned starts and stops of the pod's sandbox and containers.

        Returns the seconds until a failed start is retried, or None if no start failed.
        """
        retry_after_s: float | None = None
        ips = await self._status.determine_pod_ips(state)
        for action in actions:
            try:
                await self._syncer.execute_pod_action(self.allocated_pod, action, state, ips)
            except ContainerStartError as error:
                self._waiting_reasons[error.container] = error.waiting
                retry_after_s = min(error.retry_after_s, retry_after_s or error.retry_after_s)
        return retry_after_s


async def wait_until_pods_stop(workers: Sequence[PodWorker], timeout_s: float) -> None:
    """Wait until killed or deleted pods have stopped, but at most for a timeout."""
    await wait_at_most(run_all(*(worker.has_stopped.wait() for worker in workers)), timeout_s)
