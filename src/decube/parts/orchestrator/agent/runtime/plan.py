"""What to do next for a pod, as a function of the pod, the runtime and the time.

Init containers run one after the other, then the others together. Sidecars are init containers that
keep running; the next container waits only until they have started. Ephemeral containers, which
`kubectl debug` adds, start at once, also while others cannot, and never again.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from decube.parts.orchestrator.agent.runtime.state import is_outdated, pause_s, stop_order
from decube.parts.orchestrator.model.pods import is_sidecar

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.containers.types import ContainerInstance
    from decube.parts.orchestrator.agent.runtime.state import Runs
    from decube.parts.orchestrator.model.metadata import Object

_NANO = 10**9
ENDED = ("Succeeded", "Failed")


class StartPod(NamedTuple):
    """Start the pod itself: its network, without containers."""

    attempt: int


class Start(NamedTuple):
    """Start a container of the running pod. `after` is its last run."""

    container: Object
    after: ContainerInstance | None


class Stop(NamedTuple):
    """Stop a container that is broken or not needed any more. A probe can have its own grace."""

    run: ContainerInstance
    reason: str
    grace_s: float | None = None


class StopPod(NamedTuple):
    """Free the network of a pod that has ended."""

    sandbox_id: str


Step = StartPod | Start | Stop | StopPod


class Plan(NamedTuple):
    """Steps that can be done at once, and after how many seconds to plan again anyway.

    `paused` are runs that have ended too often to start again now.
    """

    steps: list[Step]
    again_s: float | None = None
    paused: tuple[ContainerInstance, ...] = ()


class Health(NamedTuple):
    """What probes say of a run. `fault` is why it must be stopped."""

    has_started: bool = True
    fault: str = ""
    grace_s: float | None = None


def plan(pod: Object, runs: Runs, health: Callable[[str], Health], now_ns: int) -> Plan:
    """Return the next steps for a pod that is to run. `health` gets the id of a run."""
    running = runs.pod
    if has_ended(pod, runs):
        return _end(pod, runs)
    if running is None:
        if left := [run for run in runs.containers if run.state == "running"]:
            return Plan([Stop(run, "has lost the network of its pod") for run in left])
        return Plan([StartPod(max((one.attempt + 1 for one in runs.pods), default=0))])
    planner = _Planner(pod, runs, running.id, health, now_ns)
    for container in pod["spec"].get("ephemeralContainers", ()):
        run = runs.latest(container["name"])
        if run is None or run.state == "created":
            planner.steps.append(Start(container, run))
    if planner.begin():
        policy = pod["spec"].get("restartPolicy", "Always")
        for container in pod["spec"]["containers"]:
            if not _is_over(container, policy, runs):  # also in a former attempt of the pod
                planner.keep(container, policy)
    return Plan(planner.steps, planner.again_s, tuple(planner.paused))


def _end(pod: Object, runs: Runs) -> Plan:
    """Stop what still runs, sidecars one after the other at last, and then the pod."""
    together, sidecars = stop_order(pod, runs)
    if found := together or sidecars[:1]:
        return Plan([Stop(run, "is not needed any more") for run in found])
    return Plan([StopPod(one.id) for one in runs.pods if one.is_ready])


class _Planner:
    """Collects the steps for one pod."""

    def __init__(
        self, pod: Object, runs: Runs, sandbox_id: str, health: Callable[[str], Health], now_ns: int
    ) -> None:
        self.steps: list[Step] = []
        self.again_s: float | None = None
        self.paused: list[ContainerInstance] = []
        self._pod = pod
        self._runs = runs
        self._pod_id = sandbox_id
        self._health = health
        self._now_ns = now_ns

    def begin(self) -> bool:
        """Run the init containers. Return whether the others can start."""
        spec = self._pod["spec"]
        names = [container["name"] for container in spec["containers"]]
        is_past = any(self._runs.latest(name, sandbox_id=self._pod_id) for name in names)
        for container in spec.get("initContainers", ()):
            if is_sidecar(container):
                if not self.keep(container, "Always") and not is_past:
                    return False
                continue
            run = self._runs.latest(container["name"], sandbox_id=self._pod_id)
            if is_past or (run is not None and run.state == "exited" and not run.exit_code):
                continue
            # One that may not be repeated has ended the pod already.
            self.keep(container, "OnFailure")
            return False
        return True

    def keep(self, container: Object, policy: str) -> bool:
        """Keep a container running as long as its policy wants. Return whether it has started."""
        run = self._runs.latest(container["name"], sandbox_id=self._pod_id)
        if run is None or run.state == "created":
            self.steps.append(Start(container, self._runs.latest(container["name"])))
            return False
        if run.state == "running":
            health = self._health(run.id)
            if health.fault:
                self.steps.append(Stop(run, health.fault, health.grace_s))
            elif is_outdated(container, run):
                self.steps.append(Stop(run, "has another image now"))
            return health.has_started
        if is_outdated(container, run):
            self.steps.append(Start(container, run))
        elif _is_repeated(container, policy, run):
            elapsed_s = (self._now_ns - run.finished_ns) / _NANO
            left_s = pause_s(run) - elapsed_s
            if left_s > 0 and elapsed_s >= 0:  # Otherwise the clock was set back.
                self.again_s = min(left_s, self.again_s or left_s)
                self.paused.append(run)
            else:
                self.steps.append(Start(container, run))
        return False


def _is_repeated(container: Object, policy: str, run: ContainerInstance) -> bool:
    """Return whether a container that has ended starts again. `policy` is that of its pod."""
    for rule in container.get("restartPolicyRules", ()):
        codes = rule.get("exitCodes", {})
        if (run.exit_code in codes.get("values", ())) == (codes.get("operator") == "In"):
            return True
    policy = container.get("restartPolicy", policy)
    return policy == "Always" or (policy == "OnFailure" and run.exit_code != 0)


def _is_over(container: Object, policy: str, runs: Runs) -> bool:
    """Return whether a container has ended for good."""
    run = runs.latest(container["name"])
    if run is None or run.state != "exited":
        return False
    return not (_is_repeated(container, policy, run) or is_outdated(container, run))


def has_ended(pod: Object, runs: Runs) -> bool:
    """Return whether a pod has done its work, or has failed for good."""
    spec = pod["spec"]
    if pod.get("status", {}).get("phase") in ENDED:
        return True  # also when somebody else has said so, to free a full node
    policy = spec.get("restartPolicy", "Always")
    for container in spec.get("initContainers", ()):
        run = runs.latest(container["name"])
        if run is not None and run.exit_code and _is_over(container, policy, runs):
            return True
    return all(_is_over(container, policy, runs) for container in spec["containers"])


def is_lost(pod: Object, runs: Runs) -> bool:
    """Return whether a pod that must run only once has started, but the runtime lacks it.

    A restore brings back such a status, although the pod has ended and was removed since.
    """
    status = pod.get("status", {})
    if runs.pods or pod["spec"].get("restartPolicy") != "Never" or status.get("phase") in ENDED:
        return False
    states = (container.get("state", {}) for container in status.get("containerStatuses", ()))
    return any("running" in state or "terminated" in state for state in states)
