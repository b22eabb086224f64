"""The next steps for a pod follow from the pod and its runs."""

from __future__ import annotations

from typing import Any, Literal

import pytest

from decube.containers.types import ContainerInstance, Sandbox
from decube.parts.orchestrator.agent.runtime.plan import (
    Health,
    Plan,
    Start,
    StartPod,
    Stop,
    StopPod,
    has_ended,
    plan,
)
from decube.parts.orchestrator.agent.runtime.state import FAILURES, IMAGE, Runs

NOW_NS = 10**18
HEALTHY = Health()
State = Literal["created", "running", "exited", "unknown"]
Object = dict[str, Any]
SIDECAR = {"name": "side", "restartPolicy": "Always"}


def pod(*mains: str, policy: str = "Always", inits: tuple[dict[str, str], ...] = ()) -> Object:
    containers = [{"name": name} for name in mains]
    return {"spec": {"restartPolicy": policy, "containers": containers, "initContainers": [*inits]}}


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


def run(name: str, state: State = "running", code: int = 0, **rest: object) -> ContainerInstance:
    values: Object = {
        "id": f"{name}-{rest.get('attempt', 0)}",
        "sandbox_id": "p0",
        "attempt": 0,
        "annotations": {},
        "finished_ns": NOW_NS,
        "started_ns": NOW_NS,
        **rest,
    }
    return ContainerInstance(name=name, state=state, exit_code=code, **values)


def steps(
    item: Object, *runs: ContainerInstance, pods: tuple[Sandbox, ...] | None = None
) -> list[str]:
    found = planned(item, *runs, pods=pods)
    return [name_of(step) for step in found.steps]


def planned(
    item: Object,
    *runs: ContainerInstance,
    pods: tuple[Sandbox, ...] | None = None,
    health: Health = HEALTHY,
) -> Plan:
    sandboxes = [sandbox()] if pods is None else [*pods]
    return plan(item, Runs(sandboxes, [*runs]), lambda _: health, NOW_NS)


def name_of(step: object) -> str:
    if isinstance(step, StartPod):
        return f"pod {step.attempt}"
    if isinstance(step, Start):
        return f"start {step.container['name']}"
    if isinstance(step, Stop):
        return f"stop {step.run.name}"
    assert isinstance(step, StopPod)
    return "end"


def test_a_pod_starts_before_its_containers() -> None:
    assert steps(pod("a"), pods=()) == ["pod 0"]
    assert steps(pod("a", "b")) == ["start a", "start b"]
    assert steps(pod("a", "b"), run("a")) == ["start b"]
    assert steps(pod("a"), run("a")) == []


def test_init_containers_run_one_after_the_other() -> None:
    item = pod("main", inits=({"name": "one"}, {"name": "two"}))
    assert steps(item) == ["start one"]
    assert steps(item, run("one")) == []
    assert steps(item, run("one", "exited")) == ["start two"]
    assert steps(item, run("one", "exited"), run("two", "exited")) == ["start main"]
    # They are not repeated if the runtime has forgotten them.
    assert steps(item, run("main")) == []


def test_a_sidecar_starts_before_the_others_and_stops_after_them() -> None:
    item = pod("main", policy="Never", inits=(SIDECAR,))
    assert steps(item) == ["start side"]
    waiting = planned(item, run("side"), health=Health(has_started=False))
    assert waiting.steps == []
    assert steps(item, run("side")) == ["start main"]
    assert steps(item, run("side"), run("main", "exited")) == ["stop side"]
    assert steps(item, run("side", "exited"), run("main", "exited")) == ["end"]


@pytest.mark.parametrize(
    ("policy", "code", "repeats"),
    [("Always", 0, True), ("OnFailure", 0, False), ("OnFailure", 1, True), ("Never", 1, False)],
)
def test_policies_decide_about_restarts(policy: str, code: int, repeats: bool) -> None:  # noqa: FBT001
    item, ended = pod("a", policy=policy), run("a", "exited", code)
    assert steps(item, ended) == (["start a"] if repeats else ["end"])
    assert has_ended(item, Runs([sandbox()], [ended])) is not repeats


def test_containers_that_end_often_wait_longer() -> None:
    waits = []
    for failures in range(8):
        found = planned(pod("a"), run("a", "exited", 1, annotations={FAILURES: str(failures)}))
        waits.append(found.again_s)
        assert bool(found.steps) is (found.again_s is None)
    assert waits == [None, 10, 20, 40, 80, 160, 300, 300]
    steady = run("a", "exited", 1, annotations={FAILURES: "5"}, started_ns=NOW_NS - 10**12)
    assert planned(pod("a"), steady).steps
    # It seemed steady, because such a run has no time at which it started.
    unable = run("a", "exited", 128, annotations={FAILURES: "5"}, started_ns=0)
    assert planned(pod("a"), unable).again_s == 160


def test_a_clock_that_was_set_back_delays_no_container() -> None:
    """The pause lasted until the clock was as late again."""
    failed = run("a", "exited", 1, annotations={FAILURES: "5"}, finished_ns=NOW_NS + 3600 * 10**9)
    assert planned(pod("a"), failed).steps


def test_a_broken_container_is_stopped() -> None:
    found = planned(pod("a"), run("a"), health=Health(fault="failed liveness probe"))
    assert [name_of(step) for step in found.steps] == ["stop a"]


def test_after_a_reboot_all_containers_start_again() -> None:
    item = pod("a", inits=({"name": "one"},))
    old = (run("one", "exited"), run("a", "exited", 255))
    assert steps(item, *old, pods=(sandbox(is_ready=False),)) == ["pod 1"]
    pods = (sandbox(is_ready=False), sandbox(1))
    assert steps(item, *old, pods=pods) == ["start one"]


def test_a_failed_init_container_can_end_the_pod() -> None:
    item = pod("a", policy="Never", inits=({"name": "one"},))
    assert steps(item, run("one", "exited", 1)) == ["end"]


def test_an_ephemeral_container_starts_once_and_does_not_wait() -> None:
    item = pod("a", inits=({"name": "broken"},))
    item["spec"]["ephemeralContainers"] = [{"name": "shell"}]
    assert steps(item, run("broken")) == ["start shell"]
    assert steps(item, run("broken"), run("shell", "exited", 1)) == []


def test_a_container_with_another_image_starts_again() -> None:
    """`kubectl set image` had no effect on a running pod."""
    item, old = pod("a", policy="Never"), {IMAGE: "web:1"}
    item["spec"]["containers"][0]["image"] = "web:1"
    assert steps(item, run("a", annotations=old)) == []
    item["spec"]["containers"][0]["image"] = "web:2"
    assert steps(item, run("a", annotations=old)) == ["stop a"]
    assert steps(item, run("a", "exited", 137, annotations=old)) == ["start a"]


def test_a_container_can_have_its_own_rules_for_restarts() -> None:
    item = pod("a")
    rule = {"action": "Restart", "exitCodes": {"operator": "In", "values": [42]}}
    item["spec"]["containers"][0] |= {"restartPolicy": "Never", "restartPolicyRules": [rule]}
    assert steps(item, run("a", "exited", 42)) == ["start a"]
    assert steps(item, run("a", "exited", 1)) == ["end"]


def test_containers_stop_when_their_pod_has_lost_its_network() -> None:
    """They ran on next to their successors."""
    lost = (sandbox(is_ready=False),)
    assert steps(pod("a"), run("a"), pods=lost) == ["stop a"]
    assert steps(pod("a"), run("a", "exited", 137), pods=lost) == ["pod 1"]


def test_finished_work_is_not_repeated_after_a_reboot() -> None:
    item, pods = pod("a", "b", policy="OnFailure"), (sandbox(is_ready=False), sandbox(1))
    assert steps(item, run("a", "exited"), run("b", "exited", 255), pods=pods) == ["start b"]
