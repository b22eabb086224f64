"""The actions of a sync follow from the pod and its state in the runtime."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Literal

import pytest

from decube.agent.runtime.plan import (
    PodSyncPlan,
    StartContainerAction,
    StartSandboxAction,
    StartupAndLivenessResult,
    StopContainerAction,
    StopSandboxAction,
    has_pod_succeeded,
    is_pod_finished,
    plan_pod_sync,
)
from decube.agent.runtime.restart_rules import ROUND_ANNOTATION
from decube.agent.runtime.state import FAILURES_ANNOTATION, IMAGE_ANNOTATION, PodRuntimeState
from decube.cri.types import ContainerInstance, Sandbox
from decube.kube.docker.pods import MAY_COMPLETE

if TYPE_CHECKING:
    from decube.kube.api import Container, ContainerRestartRule, Pod

NOW_NS = 10**18
HEALTHY = StartupAndLivenessResult()
State = Literal["created", "running", "exited", "unknown"]
SIDECAR: Container = {"name": "side", "restartPolicy": "Always"}


def pod(*mains: str, policy: str = "Always", inits: tuple[Container, ...] = ()) -> Pod:
    containers: list[Container] = [{"name": name} for name in mains]
    return {
        "metadata": {},
        "spec": {"restartPolicy": policy, "containers": containers, "initContainers": [*inits]},
    }


def sandbox(attempt: int = 0, *, is_ready: bool = True) -> Sandbox:
    return Sandbox(
        id=f"p{attempt}",
        namespace="default",
        name="a",
        uid="u",
        attempt=attempt,
        is_ready=is_ready,
        created_ns=0,
        labels={},
    )


def instance(
    name: str, state: State = "running", code: int = 0, **rest: object
) -> ContainerInstance:
    values: dict[str, Any] = {
        "id": f"{name}-{rest.get('attempt', 0)}",
        "sandbox_id": "p0",
        "attempt": 0,
        "annotations": {},
        "finished_ns": NOW_NS,
        "started_ns": NOW_NS,
        **rest,
    }
    return ContainerInstance(name=name, state=state, exit_code=code, **values)


def actions(
    target: Pod, *instances: ContainerInstance, sandboxes: tuple[Sandbox, ...] | None = None
) -> list[str]:
    plan = planned(target, *instances, sandboxes=sandboxes)
    return [name_of(action) for action in plan.actions]


def planned(
    target: Pod,
    *instances: ContainerInstance,
    sandboxes: tuple[Sandbox, ...] | None = None,
    health: StartupAndLivenessResult = HEALTHY,
) -> PodSyncPlan:
    all_sandboxes = [sandbox()] if sandboxes is None else [*sandboxes]
    return plan_pod_sync(
        target, PodRuntimeState(all_sandboxes, [*instances]), lambda _: health, NOW_NS
    )


def name_of(action: object) -> str:
    if isinstance(action, StartSandboxAction):
        return f"pod {action.attempt}"
    if isinstance(action, StartContainerAction):
        return f"start {action.container['name']}"
    if isinstance(action, StopContainerAction):
        return f"stop {action.instance.name}"
    assert isinstance(action, StopSandboxAction)
    return "end"


def test_a_pod_starts_before_its_containers() -> None:
    assert actions(pod("a"), sandboxes=()) == ["pod 0"]
    assert actions(pod("a", "b")) == ["start a", "start b"]
    assert actions(pod("a", "b"), instance("a")) == ["start b"]
    assert actions(pod("a"), instance("a")) == []


def test_init_containers_run_one_after_the_other() -> None:
    target = pod("main", inits=({"name": "one"}, {"name": "two"}))
    assert actions(target) == ["start one"]
    assert actions(target, instance("one")) == []
    assert actions(target, instance("one", "exited")) == ["start two"]
    assert actions(target, instance("one", "exited"), instance("two", "exited")) == ["start main"]
    # They are not repeated if the runtime has forgotten them.
    assert actions(target, instance("main")) == []
    assert actions(target, instance("two")) == []


def test_a_sidecar_starts_before_the_others_and_stops_after_them() -> None:
    target = pod("main", policy="Never", inits=(SIDECAR,))
    assert actions(target) == ["start side"]
    waiting = planned(target, instance("side"), health=StartupAndLivenessResult(has_started=False))
    assert waiting.actions == []
    assert actions(target, instance("side")) == ["start main"]
    assert actions(target, instance("side"), instance("main", "exited")) == ["stop side"]
    assert actions(target, instance("side", "exited"), instance("main", "exited")) == ["end"]


@pytest.mark.parametrize(
    ("policy", "code", "repeats"),
    [("Always", 0, True), ("OnFailure", 0, False), ("OnFailure", 1, True), ("Never", 1, False)],
)
def test_policies_decide_about_restarts(policy: str, code: int, repeats: bool) -> None:  # noqa: FBT001
    target, exited = pod("a", policy=policy), instance("a", "exited", code)
    assert actions(target, exited) == (["start a"] if repeats else ["end"])
    assert is_pod_finished(target, PodRuntimeState([sandbox()], [exited])) is not repeats


def test_containers_that_end_often_wait_longer() -> None:
    waits = []
    for failures in range(8):
        plan = planned(
            pod("a"), instance("a", "exited", 1, annotations={FAILURES_ANNOTATION: str(failures)})
        )
        waits.append(plan.requeue_after_s)
        assert bool(plan.actions) is (plan.requeue_after_s is None)
    assert waits == [None, 10, 20, 40, 80, 160, 300, 300]
    steady = instance(
        "a", "exited", 1, annotations={FAILURES_ANNOTATION: "5"}, started_ns=NOW_NS - 10**12
    )
    assert planned(pod("a"), steady).actions
    # It seemed steady, because such an instance has no start time.
    unable = instance("a", "exited", 128, annotations={FAILURES_ANNOTATION: "5"}, started_ns=0)
    assert planned(pod("a"), unable).requeue_after_s == 160


def test_a_clock_that_was_set_back_delays_no_container() -> None:
    """The pause lasted until the clock was as late again."""
    failed = instance(
        "a", "exited", 1, annotations={FAILURES_ANNOTATION: "5"}, finished_ns=NOW_NS + 3600 * 10**9
    )
    assert planned(pod("a"), failed).actions


def test_a_broken_container_is_stopped() -> None:
    plan = planned(
        pod("a"), instance("a"), health=StartupAndLivenessResult(failure="failed liveness probe")
    )
    assert [name_of(action) for action in plan.actions] == ["stop a"]


def test_after_a_reboot_all_containers_start_again() -> None:
    target = pod("a", inits=({"name": "one"},))
    old = (instance("one", "exited"), instance("a", "exited", 255))
    assert actions(target, *old, sandboxes=(sandbox(is_ready=False),)) == ["pod 1"]
    sandboxes = (sandbox(is_ready=False), sandbox(1))
    assert actions(target, *old, sandboxes=sandboxes) == ["start one"]


def test_a_failed_init_container_can_end_the_pod() -> None:
    target = pod("a", policy="Never", inits=({"name": "one"},))
    assert actions(target, instance("one", "exited", 1)) == ["end"]


def test_an_evicted_pod_stops_whatever_its_policy() -> None:
    target: Pod = {**pod("a"), "status": {"phase": "Failed"}}
    assert actions(target, instance("a")) == ["stop a"]
    assert actions(target, instance("a", "exited")) == ["end"]


def test_an_ephemeral_container_starts_once_and_does_not_wait() -> None:
    target = pod("a", inits=({"name": "broken"},))
    target["spec"]["ephemeralContainers"] = [{"name": "shell"}]
    assert actions(target, instance("broken")) == ["start shell"]
    assert actions(target, instance("broken"), instance("shell", "exited", 1)) == []


def test_a_container_with_another_image_starts_again() -> None:
    """`kubectl set image` had no effect on a running pod."""
    target, old = pod("a", policy="Never"), {IMAGE_ANNOTATION: "web:1"}
    target["spec"]["containers"][0]["image"] = "web:1"
    assert actions(target, instance("a", annotations=old)) == []
    target["spec"]["containers"][0]["image"] = "web:2"
    assert actions(target, instance("a", annotations=old)) == ["stop a"]


def test_another_image_does_not_overrule_the_restart_policy() -> None:
    """A container that had completed ran again."""
    target, old = pod("a", "b", policy="OnFailure"), {IMAGE_ANNOTATION: "web:1"}
    target["spec"]["containers"][0]["image"] = "web:2"
    assert actions(target, instance("a", "exited", annotations=old), instance("b")) == []
    backing_off = instance("a", "exited", 1, annotations=old | {FAILURES_ANNOTATION: "5"})
    assert actions(target, backing_off, instance("b")) == ["start a"]
    target["spec"]["restartPolicy"] = "Never"
    assert actions(target, backing_off, instance("b")) == []


def test_another_image_restarts_a_sidecar_but_no_running_init_container() -> None:
    """It interrupted the init container, such as a migration."""
    inits: tuple[Container, ...] = (SIDECAR | {"image": "2"}, {"name": "init", "image": "2"})
    running = [instance(name, annotations={IMAGE_ANNOTATION: "1"}) for name in ("side", "init")]
    assert actions(pod("a", inits=inits), *running) == ["stop side"]


def test_a_container_can_have_its_own_rules_for_restarts() -> None:
    target = pod("a")
    rule: ContainerRestartRule = {
        "action": "Restart",
        "exitCodes": {"operator": "In", "values": [42]},
    }
    target["spec"]["containers"][0] |= {"restartPolicy": "Never", "restartPolicyRules": [rule]}
    assert actions(target, instance("a", "exited", 42)) == ["start a"]
    assert actions(target, instance("a", "exited", 1)) == ["end"]


def test_containers_stop_when_their_pod_has_lost_its_network() -> None:
    """They ran on next to their successors."""
    lost = (sandbox(is_ready=False),)
    assert actions(pod("a"), instance("a"), sandboxes=lost) == ["stop a"]
    assert actions(pod("a"), instance("a", "exited", 137), sandboxes=lost) == ["pod 1"]


def test_finished_work_is_not_repeated_after_a_reboot() -> None:
    target, sandboxes = pod("a", "b", policy="OnFailure"), (sandbox(is_ready=False), sandbox(1))
    assert actions(
        target, instance("a", "exited"), instance("b", "exited", 255), sandboxes=sandboxes
    ) == ["start b"]


def test_a_container_in_an_unknown_state_is_stopped() -> None:
    """With `restartPolicy: Never`, its pod never ended."""
    assert actions(pod("a", policy="Never"), instance("a", "unknown")) == ["stop a"]


def test_an_exit_can_restart_all_containers() -> None:
    target = pod("a", "done", "b", policy="Never", inits=({"name": "one"}, SIDECAR))
    target["spec"]["containers"][0]["restartPolicyRules"] = [
        {"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [42]}}
    ]
    exited = [instance("one", "exited"), instance("a", "exited", 42), instance("done", "exited")]
    assert actions(target, *exited, instance("side"), instance("b")) == ["stop side", "stop b"]
    exited += [instance("side", "exited", 137), instance("b", "exited", 137)]
    assert planned(target, *exited).actions == [
        StartContainerAction({"name": "one"}, exited[0], restart_round=1)
    ]
    again = {"attempt": 1, "annotations": {ROUND_ANNOTATION: "1"}}
    exited.append(instance("one", "exited", 0, **again))
    assert actions(target, *exited) == ["start side"]
    side = instance("side", "running", 0, **again)
    assert actions(target, *exited, side) == ["start a", "start done", "start b"]
    failing = {ROUND_ANNOTATION: "1", FAILURES_ANNOTATION: "1"}
    second = instance("a", "exited", 42, attempt=1, annotations=failing)
    assert planned(target, *exited, second) == PodSyncPlan([], 10, (second,))


@pytest.mark.parametrize(
    ("state", "expected"), [("running", StopContainerAction), ("exited", StartSandboxAction)]
)
def test_a_sandbox_with_an_outdated_ip_is_replaced(state: State, expected: type) -> None:
    current = PodRuntimeState([sandbox()], [instance("main", state)])
    plan = plan_pod_sync(pod("main"), current, lambda _: HEALTHY, NOW_NS, has_outdated_ip=True)
    assert list(map(type, plan.actions)) == [expected]


def test_a_pod_has_succeeded_before_its_sidecars_stop() -> None:
    """A shutdown or a deadline failed it, so that its Job ran it again."""
    job = pod("a", policy="Never", inits=(SIDECAR,))
    for target, main, has_succeeded in (
        (job, instance("a", "exited"), True),
        (job, instance("a", "exited", 1), False),
        (job, instance("a"), False),
        (pod("a"), instance("a", "exited"), False),
    ):
        state = PodRuntimeState([sandbox()], [instance("side"), main])
        assert has_pod_succeeded(target, state) == has_succeeded


def test_a_pod_that_may_complete_does_so_only_by_itself() -> None:
    """A server also exits with 0 when a shutdown stops it, and must come back."""
    task: Pod = {**pod("main"), "metadata": {"annotations": {MAY_COMPLETE: "true"}}}
    ended = instance("main", "exited")
    assert has_pod_succeeded(task, PodRuntimeState([sandbox()], [ended]))
    assert actions(task, ended) == []
    for state in (
        PodRuntimeState([sandbox()], [instance("main", "exited", 1)]),
        PodRuntimeState([sandbox()], [ended], interrupted_ids=frozenset({ended.id})),
        PodRuntimeState([sandbox(is_ready=False)], [ended]),
        PodRuntimeState([sandbox(is_ready=False), sandbox(1)], [ended]),
    ):
        assert not is_pod_finished(task, state)
        assert plan_pod_sync(task, state, lambda _: HEALTHY, NOW_NS).actions
