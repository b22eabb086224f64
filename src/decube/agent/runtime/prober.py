"""Runs startup, liveness and readiness probes, like the kubelet's `prober.Manager`.

Each probe of a running container is a task. Liveness and readiness probes wait until the startup
probe has succeeded.

A new container is probed at once, which is earlier than the kubelet's next tick or sync. So a
failure of that first attempt does not count, and a readiness probe repeats it after a second.

No probe starts while a backup has frozen pods, and one that fails meanwhile is repeated.
"""

from __future__ import annotations

import asyncio
import random  # noqa: TID251 - jitter for probes that started together
from collections import Counter
from typing import TYPE_CHECKING, Final

from decube.agent.runtime.environment import expand_variables
from decube.agent.runtime.handlers import ProbeOrHookTarget, run_probe_or_hook
from decube.agent.runtime.pauses import PodPauses
from decube.agent.runtime.plan import StartupAndLivenessResult
from decube.kit.errors import DecubeError, Unavailable
from decube.kube.metadata import namespace_of, uid_of
from decube.kube.pods import init_and_regular_containers

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from decube.agent.events import NodeEventRecorder
    from decube.agent.runtime.state import PodRuntimeState
    from decube.cri.client import ContainerRuntime
    from decube.kit.clock import Clock
    from decube.kube.api import Container, ContainerStatus, Pod, Probe

_STARTUP: Final = "Startup"
_LIVENESS: Final = "Liveness"
_READINESS: Final = "Readiness"
_AWAITED_S_MAX: Final = 60.0
_EARLY_READINESS_RETRY_S: Final = 1.0
_AWAITED_RETRY_S_MIN: Final = 0.15


class _ContainerProbeState:
    """The probe results of one container instance.

    The results are initialized from the pod's status, so that an agent restart keeps the pod ready.
    """

    def __init__(self, pod_uid: str, container: Container, status: ContainerStatus) -> None:
        self.pod_uid = pod_uid
        self.container_name = container["name"]
        self.result_counts: Counter[tuple[str, str]] = Counter()
        self.started_ns = 0
        self.pod_ip = ""
        """The current one: on the host network, it changes with the node's address."""
        self.started = asyncio.Event()
        if status.get("started") or not container.get("startupProbe"):
            self.started.set()
        self.is_ready = bool(status.get("ready")) or not container.get("readinessProbe")
        self.failure = ""
        self.grace_s: float | None = None
        self.tasks: dict[str, asyncio.Task[None]] = {}

    @property
    def has_started(self) -> bool:
        return self.started.is_set()


class Prober:
    """Probes all containers of a node, and calls `on_change` with a pod's uid on a new result."""

    def __init__(
        self,
        runtime: ContainerRuntime,
        events: NodeEventRecorder,
        on_change: Callable[[str], None],
        clock: Clock,
    ) -> None:
        self.pauses = PodPauses()
        self._clock = clock
        self._runtime = runtime
        self._events = events
        self._on_change = on_change
        self._containers: dict[str, _ContainerProbeState] = {}

    def startup_and_liveness_result(self, container_id: str) -> StartupAndLivenessResult:
        """Return the result of a container's startup and liveness probes."""
        probed = self._containers.get(container_id)
        if probed is None:
            return StartupAndLivenessResult()
        return StartupAndLivenessResult(probed.has_started, probed.failure, probed.grace_s)

    def sync_probes_of_pod(
        self, pod: Pod, state: PodRuntimeState, pod_ip: str, *, is_stopping: bool = False
    ) -> tuple[frozenset[str], frozenset[str]]:
        """Start probing a pod's running containers, and stop probing its other ones.

        Returns the ids of the started and of the ready containers. While the pod `is_stopping`,
        only its readiness probes continue.
        """
        uid = uid_of(pod)
        running: dict[str, tuple[Container, int]] = {}
        for container in init_and_regular_containers(pod["spec"]):
            instance = state.latest_container_instance(container["name"])
            if instance is not None and instance.state == "running":
                running[instance.id] = (container, instance.started_ns)
        for container_id, probed in list(self._containers.items()):
            if probed.pod_uid == uid and container_id not in running:
                self._stop_probes(container_id)
        for container_id, (container, started_ns) in running.items():
            if container_id not in self._containers:
                self._start_probes(
                    pod,
                    ProbeOrHookTarget(self._runtime, container_id, pod_ip, container),
                    is_stopping=is_stopping,
                )
            self._containers[container_id].pod_ip = pod_ip
            self._containers[container_id].started_ns = started_ns
            for probe_type, task in self._containers[container_id].tasks.items():
                if is_stopping and probe_type != _READINESS:
                    task.cancel()
        started = frozenset(id_ for id_ in running if self._containers[id_].has_started)
        return started, frozenset(id_ for id_ in started if self._containers[id_].is_ready)

    def list_probe_result_counts(self) -> Iterator[tuple[str, str, Mapping[tuple[str, str], int]]]:
        """Yield each container's pod uid and name, and its count of probes by type and result."""
        for probed in self._containers.values():
            yield probed.pod_uid, probed.container_name, probed.result_counts

    def remove_pod(self, uid: str) -> None:
        """Stop the probes of a pod."""
        for container_id, probed in list(self._containers.items()):
            if probed.pod_uid == uid:
                self._stop_probes(container_id)

    def close(self) -> None:
        """Stop all probes."""
        for container_id in list(self._containers):
            self._stop_probes(container_id)

    def _stop_probes(self, container_id: str) -> None:
        for task in self._containers.pop(container_id).tasks.values():
            task.cancel()

    def _start_probes(self, pod: Pod, target: ProbeOrHookTarget, *, is_stopping: bool) -> None:
        container, status = target.container, _find_container_status(pod, target.container_id)
        probed = _ContainerProbeState(uid_of(pod), container, status)
        if is_stopping:  # The stop may have interrupted the container's `postStart` hook.
            probed.is_ready = bool(status.get("ready"))
        self._containers[target.container_id] = probed
        probes = {
            _STARTUP: None if probed.has_started else container.get("startupProbe"),
            _LIVENESS: container.get("livenessProbe"),
            _READINESS: container.get("readinessProbe"),
        }
        for probe_type, probe in probes.items():
            if probe:
                loop = self._run_probe_periodically(
                    pod,
                    probed,
                    probe_type,
                    _expand_env_vars_in_probe_command(probe, container),
                    target,
                )
                name = f"probe-{container['name']}"
                probed.tasks[probe_type] = asyncio.create_task(loop, name=name)

    async def _run_probe_periodically(
        self,
        pod: Pod,
        probed: _ContainerProbeState,
        probe_type: str,
        probe: Probe,
        target: ProbeOrHookTarget,
    ) -> None:
        """Probe every `periodSeconds`, until cancelled or until the result is final."""
        period_s, delay_s = probe.get("periodSeconds", 10), probe.get("initialDelaySeconds", 0)
        # The delay counts from the container's start, which may precede that of the agent.
        age_s = self._clock.unix_s() - probed.started_ns / 1e9 if probed.started_ns else 0.0
        await self._clock.sleep(delay_s - max(0.0, age_s))
        if probe_type != _STARTUP:
            await probed.started.wait()
        successes = failures = 0
        is_early = age_s < delay_s + period_s
        # A service of a Compose file may have stopped for this pod, and is down until it is ready.
        is_awaited = "decube.io/service" in (pod["metadata"].get("labels") or {})
        started_s = self._clock.monotonic_s() - max(age_s, delay_s)
        while True:
            target = target._replace(pod_ip=probed.pod_ip)
            failure = await self._run_probe_once(pod, probe_type, probe, target)
            result = "unknown" if failure is None else "failed" if failure else "successful"
            probed.result_counts[probe_type, result] += 1
            if failure is not None and not (failure and is_early):
                successes, failures = (0, failures + 1) if failure else (successes + 1, 0)
            if successes >= probe.get("successThreshold", 1):
                self._record_probe_result(probed, probe_type, failure="")
                if probe_type == _STARTUP:
                    return
            elif failures >= probe.get("failureThreshold", 3):
                self._record_probe_result(
                    probed, probe_type, failure=f"failed {probe_type.lower()} probe"
                )
                if probe_type != _READINESS:
                    probed.grace_s = probe.get("terminationGracePeriodSeconds")
                    return  # Like the kubelet's `onHold`: the container is about to stop.
            pause_s = period_s * random.uniform(1.0, 1.05)  # noqa: S311 - no secret
            age_s = self._clock.monotonic_s() - started_s
            is_awaited = is_awaited and failure != "" and age_s < _AWAITED_S_MAX
            if failure and (is_early or is_awaited) and probe_type == _READINESS:
                pause_s = _awaited_retry_s(age_s) if is_awaited else _EARLY_READINESS_RETRY_S
            is_early = False
            await self._clock.sleep(pause_s)

    async def _run_probe_once(
        self, pod: Pod, probe_type: str, probe: Probe, target: ProbeOrHookTarget
    ) -> str | None:
        """Probe once. Return the failure message, "" on success, None if it could not run."""
        name = target.container["name"]

        def record_warning(warning: str) -> None:
            message = f"{probe_type} probe warning: {warning}"
            self._events.record_pod_event(
                pod, "ProbeWarning", message, container=name, is_warning=True
            )

        try:
            failure = await self._run_between_pauses(pod, probe, target, record_warning)
        except Unavailable:
            return None
        except DecubeError as error:
            failure, outcome = None, f"errored and resulted in unknown state: {error.message}"
        else:
            outcome = f"failed: {failure}" if failure else ""
        if outcome:
            message = f"{probe_type} probe {outcome}"
            self._events.record_pod_event(
                pod, "Unhealthy", message, container=name, is_warning=True
            )
        return failure

    async def _run_between_pauses(
        self, pod: Pod, probe: Probe, target: ProbeOrHookTarget, warn: Callable[[str], None]
    ) -> str:
        namespace, timeout_s = namespace_of(pod), probe.get("timeoutSeconds", 1)
        while True:
            await self.pauses.wait_until_resumed(namespace)
            pause_count = self.pauses.count(namespace)
            try:
                failure = await run_probe_or_hook(probe, target, timeout_s, warn)
            except DecubeError:
                if self.pauses.count(namespace) == pause_count:
                    raise
            else:
                if not failure or self.pauses.count(namespace) == pause_count:
                    return failure

    def _record_probe_result(
        self, probed: _ContainerProbeState, probe_type: str, failure: str
    ) -> None:
        old = (probed.has_started, probed.is_ready, probed.failure)
        if probe_type == _READINESS:
            probed.is_ready = not failure
        elif failure:
            probed.failure = failure
        elif probe_type == _STARTUP:
            probed.started.set()
        if old != (probed.has_started, probed.is_ready, probed.failure):
            self._on_change(probed.pod_uid)


def _awaited_retry_s(age_s: float) -> float:
    """Return a pause that adds at most a third to a container's own start."""
    return min(max(age_s / 3, _AWAITED_RETRY_S_MIN), _EARLY_READINESS_RETRY_S)


def _find_container_status(pod: Pod, container_id: str) -> ContainerStatus:
    """Return the entry for a container id in a pod's status, or {}."""
    status = pod.get("status", {})
    entries: list[ContainerStatus] = [
        *status.get("containerStatuses", ()),
        *status.get("initContainerStatuses", ()),
    ]
    for entry in entries:
        if entry.get("containerID", "").endswith(f"/{container_id}"):
            return entry
    return {}


def _expand_env_vars_in_probe_command(probe: Probe, container: Container) -> Probe:
    """Expand `$(NAME)` in an exec probe, like `ExpandContainerCommandOnlyStatic`."""
    if "exec" not in probe:
        return probe
    values = {env["name"]: env["value"] for env in container.get("env", ()) if "value" in env}
    command = [expand_variables(word, values) for word in probe["exec"].get("command", ())]
    return {**probe, "exec": {"command": command}}
