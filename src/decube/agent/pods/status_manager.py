"""Writes the status of one pod in the background, like the kubelet's `status.Manager`.

Containers must restart, and evictions free the disk, while the API server hangs or rejects writes.
Writes never overlap, and each is generated from the newest pod and the last reported runtime state.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, Protocol

import structlog

from decube.agent.runtime.status import PodStatusInputs, generate_pod_status
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import DecubeError
from decube.kit.net.ip_families import IP_FAMILIES, first_of_family
from decube.kit.tasks import wait_at_most
from decube.kube.metadata import key_of
from decube.kube.pods import is_terminal
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.agent.pods.context import PodWorkerDependencies
    from decube.agent.pods.resize import PodResizer
    from decube.agent.pods.termination import PodKillRequest
    from decube.agent.runtime.state import PodRuntimeState, WaitingReason
    from decube.kube.api import Pod, PodStatus

_ERROR_BACKOFF: Final = BackoffPolicy(initial_s=0.5, max_s=10.0)
_WRITE_WAIT_S_MAX: Final = 1.0
"""A sync waits this long for a write, so that clients of a healthy server see each step."""

_log = structlog.get_logger("decube.agent")


class PodStateProvider(Protocol):
    """The part of `PodWorker` that the status manager uses. Each status write updates `pod`."""

    pod: Pod
    is_gone: bool
    kill_request: PodKillRequest | None

    @property
    def is_stopping(self) -> bool:
        """Whether the pod is deleted, or the node has killed it."""


class PodStatusManager:
    """Generates the status of a worker's pod from its runtime state, IPs and probes."""

    def __init__(
        self,
        node: PodWorkerDependencies,
        worker: PodStateProvider,
        waiting_reasons: Mapping[str, WaitingReason],
        resizer: PodResizer,
    ) -> None:
        self.pod_ips: list[str] = []
        """The IPs of the ready sandbox, or else of the last sandbox that was ready."""
        self.final_state: PodRuntimeState | None = None
        """The last runtime state of a stopped pod, which outlives the removal of its containers."""
        self._written_final_status: PodStatus | None = None
        self._node = node
        self._worker = worker
        self._waiting_reasons = waiting_reasons
        self._resizer = resizer
        self._first_seen_s = node.clock.monotonic_s()
        self._sandbox_id = ""
        self._pending: tuple[PodRuntimeState, bool] | None = None
        self._pending_changed = asyncio.Event()
        self._writer: asyncio.Task[None] | None = None

    def close(self) -> None:
        """Stop writing the pod's status to the API server."""
        if self._writer is not None:
            self._writer.cancel()

    async def determine_pod_ips(self, state: PodRuntimeState) -> list[str]:
        """Update `pod_ips` if the pod has a new sandbox, and return them. Raises `DecubeError`."""
        sandbox = state.ready_sandbox
        if sandbox is not None and sandbox.id != self._sandbox_id:
            ips = await self._node.runtime.sandbox_ips(sandbox.id)
            # The runtime puts IPv4 first, and a CNI plugin may assign several of one family.
            families = dict.fromkeys((*self._node.config.networks.families, *IP_FAMILIES))
            ordered = (first_of_family(ips, family) for family in families)
            self._sandbox_id, self.pod_ips = sandbox.id, list(filter(None, ordered))
        return self.pod_ips

    def sync_probes(self, state: PodRuntimeState) -> tuple[frozenset[str], frozenset[str]]:
        """Update the pod's probes. Return the ids of the started and of the ready containers."""
        pod_ip = next(iter(self.pod_ips), self._node.primary_node_ip)
        return self._node.prober.sync_probes_of_pod(
            self._worker.pod, state, pod_ip, is_stopping=self._worker.is_stopping
        )

    def queue_status_update(self, state: PodRuntimeState, *, is_forced: bool = False) -> None:
        """Queue a background write of the pod's status, if it has changed. Failures are retried."""
        self._pending = (state, is_forced)
        self._pending_changed.set()
        if self._writer is None or self._writer.done():
            self._writer = asyncio.create_task(
                self._write_queued_status_updates(), name="pod-status"
            )

    async def wait_for_status_update(self) -> None:
        """Wait briefly for the queued status update to reach the API server."""
        if self._writer is not None and not self._writer.done():
            await asyncio.wait([self._writer], timeout=_WRITE_WAIT_S_MAX)

    async def update_status_and_wait(
        self, state: PodRuntimeState, *, is_forced: bool = False
    ) -> None:
        """Update the pod's IPs and status, and wait briefly for the write. Raises `DecubeError`."""
        await self.determine_pod_ips(state)
        self.queue_status_update(state, is_forced=is_forced)
        await self.wait_for_status_update()

    def set_final_runtime_state(self, state: PodRuntimeState) -> None:
        """Save the stopped pod's state for `write_final_status`, and drop queued status updates."""
        self.final_state, self._written_final_status, self._pending = state, None, None
        self._pending_changed.set()

    async def write_final_status(self, failure: PodKillRequest | None) -> None:
        """Write a stopped pod's status, again if a backup restore undid it. Raises `DecubeError`.

        With `failure`, a pod that has no terminal phase yet is marked `Failed`.
        """
        if (state := self.final_state) is None or self._worker.is_gone:
            return
        if self._written_final_status is None:
            if self._writer is not None:
                await asyncio.wait([self._writer])
            pod = self._worker.pod
            if failure is not None and not failure.is_temporary and not is_terminal(pod):
                pod = failure.pod_with_failed_status(pod, rfc3339(self._node.clock.now()))
            status = self._generate_pod_status(pod, state, is_final=True)
            await self._patch_status_if_changed(status, is_forced=True)
            self._written_final_status = status
        elif not is_terminal(self._worker.pod):
            await self._node.patch_pod_status(self._worker.pod, self._written_final_status)

    async def _write_queued_status_updates(self) -> None:
        backoff, name = Backoff(_ERROR_BACKOFF), "/".join(key_of(self._worker.pod))
        last_error = ""
        while self._pending is not None:
            state, is_forced = self._pending
            self._pending_changed.clear()
            try:
                await self._patch_status_if_changed(
                    self._generate_pod_status(self._worker.pod, state), is_forced=is_forced
                )
            except DecubeError as error:
                if error.message != last_error:
                    _log.warning(
                        "pod status update failed, retrying", pod=name, error=error.message
                    )
                last_error = error.message
            except Exception:  # noqa: BLE001 - the root of the task
                _log.exception("pod status update failed unexpectedly", pod=name)
            else:
                if not self._pending_changed.is_set():
                    self._pending = None
                continue
            await wait_at_most(self._pending_changed.wait(), backoff.next_delay_s())

    def _generate_pod_status(
        self, pod: Pod, state: PodRuntimeState, *, is_final: bool = False
    ) -> PodStatus:
        node, worker, old = self._node, self._worker, self._worker.pod.get("status", {})
        if is_terminal(worker.pod) and not state.sandboxes and "startTime" not in old:
            return old  # It was rejected.
        started, ready = self.sync_probes(state)
        if worker.kill_request is not None:
            ready = frozenset()  # Only this takes a pod that is not deleted out of its Services.
        inputs = PodStatusInputs(
            node.addresses.addresses,
            self.pod_ips,
            self._waiting_reasons,
            started,
            ready,
            worker.is_stopping,
            is_final,
            node.config.runtime_name,
        )
        status = generate_pod_status(pod, state, inputs, node.clock.now())
        node.devices.add_health_to_status(pod, status)
        node.unnamed_volumes.add_conditions(pod, status)
        return self._resizer.add_resize_info_to_status(pod, status)

    async def _patch_status_if_changed(self, status: PodStatus, *, is_forced: bool) -> None:
        worker = self._worker
        if not worker.is_gone and status != (pod := worker.pod).get("status"):
            written = await self._node.patch_pod_status(pod, status, is_forced=is_forced)
            self._node.metrics.record_pod_start_and_container_exits(pod, status, self._first_seen_s)
            if worker.pod is pod:  # Otherwise the informer's version may be newer.
                worker.pod = written
