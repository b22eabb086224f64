"""Plans the next sync of a pod, like the kubelet's `computePodActions`. It does no I/O.

Init containers run one at a time, then the regular containers together. Sidecars are init
containers that keep running; the next container waits only until they have started. Ephemeral
containers start at once, even during initialization, and never restart.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.runtime.restart_rules import current_restart_all_containers_round
from decube.agent.runtime.state import (
    PodRuntimeState,
    containers_in_termination_order,
    restart_backoff_s,
)
from decube.kube.docker.pods import may_complete
from decube.kube.pods import is_sidecar, is_terminal
from decube.kube.restart_policies import should_restart_container

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.cri.types import ContainerInstance
    from decube.kube.api import Container, Pod

_NS_PER_S: Final = 10**9


class StartSandboxAction(NamedTuple):
    """Create a new sandbox for the pod."""

    attempt: int


class StartContainerAction(NamedTuple):
    """The planned action to start or restart a container in the pod's ready sandbox."""

    container: Container
    previous: ContainerInstance | None
    target_container_name: str = ""
    restart_round: int = 0


class StopContainerAction(NamedTuple):
    """The planned action to stop a container. `grace_s` replaces the pod's grace period."""

    instance: ContainerInstance
    reason: str
    grace_s: float | None = None
    is_replaced: bool = False
    """Whether the container starts again regardless of its restart policy."""
    is_interrupted: bool = False
    """Whether its exit counts as a failure for the restart policy, even with exit code 0."""


class StopSandboxAction(NamedTuple):
    """Stop the sandbox of a finished pod, which releases its IP."""

    sandbox_id: str


PodAction = StartSandboxAction | StartContainerAction | StopContainerAction | StopSandboxAction


class PodSyncPlan(NamedTuple):
    """The actions for one sync of a pod, and its containers that are in `CrashLoopBackOff`."""

    actions: list[PodAction]
    requeue_after_s: float | None = None
    backing_off: tuple[ContainerInstance, ...] = ()


class StartupAndLivenessResult(NamedTuple):
    """The result of a container's startup and liveness probes. A `failure` stops the container."""

    has_started: bool = True
    failure: str = ""
    grace_s: float | None = None


def plan_pod_sync(
    pod: Pod,
    state: PodRuntimeState,
    probe_result: Callable[[str], StartupAndLivenessResult],
    now_ns: int,
    *,
    has_outdated_ip: bool = False,
) -> PodSyncPlan:
    """Plan the next actions for a pod that is not terminating.

    With `has_outdated_ip`, the sandbox is replaced, as after the kubelet's `PodSandboxChanged`.
    """
    sandbox = state.ready_sandbox
    if not is_terminal(pod) and _has_completed(pod, state):
        return PodSyncPlan([])  # Until its phase is stored, only the ready sandbox proves that.
    if is_pod_finished(pod, state):
        return _plan_finished_pod_teardown(pod, state)
    if sandbox is None:
        return _plan_new_sandbox(state, "has lost its sandbox")
    if has_outdated_ip:
        return _plan_new_sandbox(state, "has an IP that no longer belongs to the node")
    planner = _ContainerActionPlanner(pod, state, sandbox.id, probe_result, now_ns)
    shares_pids = pod["spec"].get("shareProcessNamespace") or pod["spec"].get("hostPID")
    for ephemeral in pod["spec"].get("ephemeralContainers", ()):
        instance = state.latest_container_instance(ephemeral["name"])
        if instance is None or instance.state == "created":
            target = "" if shares_pids else ephemeral.get("targetContainerName", "")
            planner.actions.append(StartContainerAction(ephemeral, instance, target))
    if planner.plan_restart_all_containers() and planner.plan_init_containers():
        planner.plan_regular_containers()
    return PodSyncPlan(planner.actions, planner.requeue_after_s, tuple(planner.backing_off))


def _plan_new_sandbox(state: PodRuntimeState, reason: str) -> PodSyncPlan:
    """Plan to stop the containers of an old sandbox or, once none runs, to create a new sandbox."""
    if running := [instance for instance in state.containers if instance.state == "running"]:
        return PodSyncPlan(
            [StopContainerAction(instance, reason, is_interrupted=True) for instance in running]
        )
    attempt = max((sandbox.attempt + 1 for sandbox in state.sandboxes), default=0)
    return PodSyncPlan([StartSandboxAction(attempt)])


def _plan_finished_pod_teardown(pod: Pod, state: PodRuntimeState) -> PodSyncPlan:
    """Plan to stop a finished pod's containers, then its sidecars in turn, then its sandbox."""
    containers, sidecars = containers_in_termination_order(pod, state)
    if running := containers or sidecars[:1]:
        return PodSyncPlan(
            [StopContainerAction(instance, "is no longer needed") for instance in running]
        )
    return PodSyncPlan(
        [StopSandboxAction(sandbox.id) for sandbox in state.sandboxes if sandbox.is_ready]
    )


class _ContainerActionPlanner:
    """Collects the actions for the containers of a pod with a ready sandbox."""

    def __init__(
        self,
        pod: Pod,
        state: PodRuntimeState,
        sandbox_id: str,
        probe_result: Callable[[str], StartupAndLivenessResult],
        now_ns: int,
    ) -> None:
        self.actions: list[PodAction] = []
        self.requeue_after_s: float | None = None
        self.backing_off: list[ContainerInstance] = []
        self._pod = pod
        self._state = state
        self._round = current_restart_all_containers_round(pod, state)
        self._state_of_round = self._round.without_containers_before_last_restart_all(state)
        self._sandbox_id = sandbox_id
        self._probe_result = probe_result
        self._now_ns = now_ns

    def plan_restart_all_containers(self) -> bool:
        """Plan to kill containers for `RestartAllContainers`. Return whether new ones can start."""
        ephemeral = {other["name"] for other in self._pod["spec"].get("ephemeralContainers", ())}
        outdated = [
            instance
            for instance in self._state.containers
            if instance.state == "running"
            and not self._round.includes_container(instance)
            and instance.name not in ephemeral
        ]
        reason = "restarts with all containers of the pod"
        self.actions += (StopContainerAction(instance, reason, 0) for instance in outdated)
        trigger = self._round.trigger
        return not outdated and (
            trigger is None or not self._check_crash_backoff_and_requeue(trigger)
        )

    def plan_init_containers(self) -> bool:
        """Plan init containers and sidecars. Return whether the regular containers can start."""
        spec = self._pod["spec"]
        init_containers = spec.get("initContainers", [])
        for index, container in enumerate(init_containers):
            # A later container proves this, even if the runtime has forgotten the instance.
            later = (*init_containers[index + 1 :], *spec["containers"])
            is_done = any(map(self._latest_container_in_sandbox, later))
            if is_sidecar(container):
                if not self._plan_container_action(container, "Always") and not is_done:
                    return False
                continue
            instance = self._latest_container_in_sandbox(container)
            if is_done or (instance and instance.state == "exited" and not instance.exit_code):
                continue
            # A new image does not interrupt it.
            if (
                not instance
                or instance.state != "running"
                or instance.id in self._state.resized_ids
            ):
                # If it had failed and could not restart, the pod would be finished already.
                self._plan_container_action(container, "OnFailure")
            return False
        return True

    def plan_regular_containers(self) -> None:
        """Plan starts and stops of the regular containers, except those that will never restart."""
        policy = self._pod["spec"].get("restartPolicy", "Always")
        for container in self._pod["spec"]["containers"]:
            if not _has_exited_permanently(container, policy, self._state_of_round):
                self._plan_container_action(container, policy)

    def _plan_container_action(self, container: Container, policy: str) -> bool:
        """Plan to start, restart or stop a container. Return whether it is `started`."""
        instance = self._latest_container_in_sandbox(container)
        change = self._state.restart_reason_for_spec_change(container, instance) if instance else ""
        if instance is not None and instance.state == "running":
            result = self._probe_result(instance.id)
            if reason := result.failure or change:
                grace_s = result.grace_s if result.failure else None
                self.actions.append(
                    StopContainerAction(
                        instance, reason, grace_s, bool(change), bool(result.failure)
                    )
                )
            return result.has_started
        if instance is not None and instance.state == "unknown":
            # It may still run. Once it is stopped, the runtime reports an exit.
            self.actions.append(StopContainerAction(instance, "is in an unknown state"))
        elif (
            instance is None
            or instance.state == "created"
            or (
                _should_restart_exited_container(container, policy, instance, self._state)
                and (change or not self._check_crash_backoff_and_requeue(instance))
            )
        ):
            previous = self._state.latest_container_instance(container["name"])
            self.actions.append(
                StartContainerAction(container, previous, restart_round=self._round.number)
            )
        return False

    def _check_crash_backoff_and_requeue(self, exited: ContainerInstance) -> bool:
        """Return whether a container is in restart backoff, and if so, requeue for when it ends."""
        elapsed_s = (self._now_ns - exited.finished_ns) / _NS_PER_S
        remaining_s = restart_backoff_s(exited) - elapsed_s
        if remaining_s <= 0 or elapsed_s < 0:  # The clock may have been set back.
            return False
        self.requeue_after_s = min(remaining_s, self.requeue_after_s or remaining_s)
        self.backing_off.append(exited)
        return True

    def _latest_container_in_sandbox(self, container: Container) -> ContainerInstance | None:
        return self._state_of_round.latest_container_instance(
            container["name"], sandbox_id=self._sandbox_id
        )


def _should_restart_exited_container(
    container: Container, policy: str, exited: ContainerInstance, state: PodRuntimeState
) -> bool:
    """Apply the restart policy. An interruption is a failure even if it led to exit code 0."""
    if exited.id in state.resized_ids or exited.id in state.replaced_ids:
        return True
    if exited.id in state.interrupted_ids and container.get("restartPolicy", policy) != "Never":
        return True
    return should_restart_container(container, policy, exited.exit_code)


def _has_exited_permanently(container: Container, policy: str, state: PodRuntimeState) -> bool:
    """Return whether a container has exited and will not restart."""
    instance = state.latest_container_instance(container["name"])
    if instance is None or instance.state != "exited":
        return False
    return not _should_restart_exited_container(container, policy, instance, state)


def _has_completed(pod: Pod, state: PodRuntimeState) -> bool:
    """Return whether the containers of a pod that `may_complete` have ended by themselves.

    Servers exit with 0 too when a shutdown stops them, but that also ends their sandbox.
    """
    if not may_complete(pod) or (sandbox := state.ready_sandbox) is None:
        return False
    stopped_ids = state.interrupted_ids | state.replaced_ids | state.resized_ids
    stopped_ids |= state.requested_ids
    for container in pod["spec"]["containers"]:
        instance = state.latest_container_instance(container["name"], sandbox_id=sandbox.id)
        if instance is None or instance.state != "exited":
            return False
        if instance.exit_code or instance.id in stopped_ids:
            return False
    return True


def is_pod_finished(pod: Pod, state: PodRuntimeState) -> bool:
    """Return whether a pod's phase is terminal, or its exited containers make it terminal."""
    if is_terminal(pod):
        return True  # A controller can set the phase while containers still run.
    if _has_completed(pod, state):
        return True
    spec = pod["spec"]
    state = current_restart_all_containers_round(
        pod, state
    ).without_containers_before_last_restart_all(state)
    policy = spec.get("restartPolicy", "Always")
    for container in spec.get("initContainers", ()):
        instance = state.latest_container_instance(container["name"])
        if instance and instance.exit_code and _has_exited_permanently(container, policy, state):
            return True
    return all(
        _has_exited_permanently(container, policy, state) for container in spec["containers"]
    )


def finished_container_names(pod: Pod, state: PodRuntimeState) -> set[str]:
    """Return the regular containers that have exited and will not restart."""
    policy = pod["spec"].get("restartPolicy", "Always")
    state = current_restart_all_containers_round(
        pod, state
    ).without_containers_before_last_restart_all(state)
    return {
        container["name"]
        for container in pod["spec"]["containers"]
        if _has_exited_permanently(container, policy, state)
    }


def has_pod_succeeded(pod: Pod, state: PodRuntimeState) -> bool:
    """Return whether all regular containers have exited with 0, and will not restart."""
    names = (container["name"] for container in pod["spec"]["containers"])
    return is_pod_finished(pod, state) and all(
        instance is not None and instance.state == "exited" and not instance.exit_code
        for instance in map(state.latest_container_instance, names)
    )


def is_non_restartable_pod_missing_sandbox(pod: Pod, state: PodRuntimeState) -> bool:
    """Return whether a started pod with `restartPolicy: Never` has no sandbox on this node.

    Detects a pod that has already finished, but whose older status was restored from a backup.
    """
    if state.sandboxes or pod["spec"].get("restartPolicy") != "Never" or is_terminal(pod):
        return False
    statuses = pod.get("status", {}).get("containerStatuses", ())
    reported = (status.get("state", {}) for status in statuses)
    return any("running" in current or "terminated" in current for current in reported)
