"""Graceful node shutdown: stops the pods before the machine powers off or reboots.

Like the kubelet's `nodeshutdown.Manager`, the agent holds an inhibitor lock of systemd-logind,
which delays a shutdown while the network, the runtime and a local server still work. Critical pods
stop last, because the others may need them, as with a CSI driver.

A pod with a controller fails, so that it is replaced at once. Unlike with the kubelet, other pods
start again after the boot if their `restartPolicy` allows it, because nothing would replace them.
So do the pods of services with an `emptyDir` on disk, whose files a replacement would not have,
and pods that restart in place, unless a replacement could serve on another node meanwhile.
"""

from __future__ import annotations

import asyncio
import math
import os
import signal
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.agent.pods.termination import PodKillRequest
from decube.kit.errors import Unavailable, system_reason
from decube.kit.files import replace_file
from decube.kit.net.dbus import BusInterface, SystemBus, system_bus_path
from decube.kit.tasks import run_all, wait_at_most
from decube.kube.docker.pods import restarts_in_place
from decube.kube.metadata import controller_of
from decube.kube.pods import disk_backed_empty_dir_names, has_critical_priority

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.agent.events import NodeEventRecorder
    from decube.agent.node_status import NodeStatusUpdater
    from decube.agent.pods.manager import PodManager
    from decube.agent.pods.worker import PodWorker
    from decube.kube.api import Pod

_LOGIND: Final = BusInterface(
    "org.freedesktop.login1", "/org/freedesktop/login1", "org.freedesktop.login1.Manager"
)
_SYSTEMD: Final = BusInterface(
    "org.freedesktop.systemd1", "/org/freedesktop/systemd1", "org.freedesktop.systemd1.Manager"
)
_LOGIND_SETTINGS: Final = Path("/run/systemd/logind.conf.d/zz-decube-agent.conf")
"""It is gone after a boot. Its name sorts after that of unattended-upgrades, which sets 30 s."""
_CRITICAL_PODS_SHARE: Final = 1 / 3
_REPORT_S: Final = 3.0
"""The time for unmounting volumes and writing statuses, after a group's grace period."""
_RELOAD_ATTEMPTS: Final = 10
_RELOAD_INTERVAL_S: Final = 0.5
_SWITCHOVER_S_MAX: Final = 15.0
_RETRY_S: Final = 30.0
_TERMINATED: Final = PodKillRequest(
    "Terminated", "Pod was terminated in response to imminent node shutdown.", is_disruption=True
)


class NodeShutdownManager:
    """Delays a shutdown of the machine by up to `grace_period_s`, and stops its pods meanwhile."""

    def __init__(
        self,
        pods: PodManager,
        node_status: NodeStatusUpdater,
        events: NodeEventRecorder,
        grace_period_s: float,
        has_ready_peers: Callable[[], bool],
    ) -> None:
        self._has_ready_peers = has_ready_peers
        self._pods = pods
        self._node_status = node_status
        self._events = events
        self._grace_period_s = grace_period_s
        self._last_warning = ""
        self.has_replicated_volumes: Callable[[], bool] = lambda: False
        """Whether claims with a copy elsewhere still use volumes of this node."""

    async def run(self) -> None:
        """Handle shutdowns until cancelled. It does nothing on a machine without D-Bus."""
        while self._grace_period_s:
            try:
                if path := system_bus_path():
                    async with SystemBus.connect(path) as bus:
                        await self._handle_shutdowns(bus)
            except Unavailable as error:
                if not self._pods.is_shutting_down:  # Otherwise the bus is expected to end.
                    self._record_warning_event(
                        f"pods will not stop gracefully at a shutdown: {error.message}"
                    )
            await asyncio.sleep(_RETRY_S)

    async def _handle_shutdowns(self, bus: SystemBus) -> None:
        await bus.subscribe(_LOGIND, "PrepareForShutdown")
        grace_period_s = await self._ensure_logind_inhibit_delay_s(bus)
        while True:
            await _wait_for_logind_shutdown_state(bus, is_shutting_down=False)
            self._handle_cancelled_shutdown()
            (lock,) = await bus.call(
                _LOGIND, "Inhibit", "shutdown", "DeCube", "Pods need time to stop", "delay"
            )
            try:
                await _wait_for_logind_shutdown_state(bus, is_shutting_down=True)
                await self._stop_pods(grace_period_s)
            finally:
                os.close(int(lock))

    async def _ensure_logind_inhibit_delay_s(self, bus: SystemBus) -> float:
        """Raise logind's `InhibitDelayMaxSec` if needed. Return the grace period that it allows."""
        needed_s = math.ceil(self._grace_period_s + 2 * _REPORT_S)
        if (limit_s := await _read_max_inhibit_delay_s(bus)) >= needed_s:
            return self._grace_period_s
        reason = "another file of logind.conf.d overrides InhibitDelayMaxSec"
        try:
            _LOGIND_SETTINGS.parent.mkdir(parents=True, exist_ok=True)
            settings = f"[Login]\nInhibitDelayMaxSec={needed_s}\n"
            replace_file(_LOGIND_SETTINGS, settings.encode(), mode=0o644)
        except OSError as error:
            reason = f"cannot write {_LOGIND_SETTINGS}: {system_reason(error)}"
        else:
            await bus.call(_SYSTEMD, "KillUnit", "systemd-logind.service", "main", signal.SIGHUP)
            for _ in range(_RELOAD_ATTEMPTS):
                await asyncio.sleep(_RELOAD_INTERVAL_S)
                if (limit_s := await _read_max_inhibit_delay_s(bus)) >= needed_s:
                    return self._grace_period_s
        self._record_warning_event(f"pods have only {limit_s:g} s to stop at a shutdown: {reason}")
        return self._grace_period_s * limit_s / needed_s

    async def _stop_pods(self, grace_period_s: float) -> None:
        """Stop the ordinary pods, and then the critical ones."""
        self._set_shutting_down(is_shutting_down=True)
        deadline_s = asyncio.get_running_loop().time() + grace_period_s + _REPORT_S
        self._events.record_node_event("Shutdown", "Shutdown manager detected shutdown event")
        workers = [worker for worker in self._pods.list_pod_workers() if worker.is_active]
        critical = list(filter(_is_critical_pod, workers))
        critical_s = grace_period_s * _CRITICAL_PODS_SHARE
        ordinary = [worker for worker in workers if not _is_critical_pod(worker)]
        for group, grace_s in ((ordinary, grace_period_s - critical_s), (critical, critical_s)):
            for worker in group:
                is_temporary = should_restart_pod_after_reboot(
                    worker.pod, is_static=worker.is_static, is_last_node=not self._has_ready_peers()
                )
                worker.kill(_TERMINATED._replace(grace_s_max=grace_s, is_temporary=is_temporary))
            reports = run_all(*(worker.has_reported_stop.wait() for worker in group))
            await wait_at_most(reports, grace_s + _REPORT_S)
        await wait_at_most(self._node_status.wait_until_reported_not_ready(), _REPORT_S)
        left_s = deadline_s - asyncio.get_running_loop().time()
        await wait_at_most(self._wait_for_switchovers(), min(left_s, _SWITCHOVER_S_MAX))

    async def _wait_for_switchovers(self) -> None:
        """Let the leader fetch the last writes, which a failover would lose."""
        while self.has_replicated_volumes():  # noqa: ASYNC110 - no event
            await asyncio.sleep(_RELOAD_INTERVAL_S)

    def _handle_cancelled_shutdown(self) -> None:
        """Restart the pods that were only stopped temporarily, after a shutdown was cancelled."""
        if not self._pods.is_shutting_down:
            return
        self._set_shutting_down(is_shutting_down=False)
        self._events.record_node_event(
            "Shutdown", "Shutdown manager detected shutdown cancellation"
        )
        for worker in self._pods.list_pod_workers():
            worker.resume_after_cancelled_node_shutdown()

    def _set_shutting_down(self, *, is_shutting_down: bool) -> None:
        self._pods.is_shutting_down = is_shutting_down
        self._node_status.set_shutting_down(is_shutting_down=is_shutting_down)

    def _record_warning_event(self, message: str) -> None:
        if message != self._last_warning:
            self._last_warning = message
            self._events.record_node_event("GracefulShutdownDegraded", message, is_warning=True)


async def _wait_for_logind_shutdown_state(bus: SystemBus, *, is_shutting_down: bool) -> None:
    while bool(await bus.get_property(_LOGIND, "PreparingForShutdown")) != is_shutting_down:
        await bus.wait_for_signal()


async def _read_max_inhibit_delay_s(bus: SystemBus) -> float:
    return int(await bus.get_property(_LOGIND, "InhibitDelayMaxUSec")) / 1e6


def _is_critical_pod(worker: PodWorker) -> bool:
    return worker.is_static or has_critical_priority(worker.pod)


def should_restart_pod_after_reboot(pod: Pod, *, is_static: bool, is_last_node: bool) -> bool:
    """Return whether a pod restarts after a reboot, instead of failing at node shutdown."""
    policy = pod["spec"].get("restartPolicy", "Always")
    if is_static or controller_of(pod) is None:
        return policy != "Never"
    # Not the pod of a Job: if it exits with 0 on SIGTERM, it would count as completed.
    if policy != "Always":
        return False
    volumes = pod["spec"].get("volumes", ())
    has_claims = any("persistentVolumeClaim" in volume for volume in volumes)
    if restarts_in_place(pod) and (is_last_node or has_claims):
        return True
    return bool(disk_backed_empty_dir_names(pod))
