"""A pod's status follows its containers, and keeps what the runtime forgets."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Literal

from decube.agent.runtime.reported_state import restore_containers_from_api_status
from decube.agent.runtime.state import PodRuntimeState, WaitingReason
from decube.agent.runtime.status import PodStatusInputs, generate_pod_status
from decube.cri.types import ContainerInstance, ContainerUser
from decube.kube.conditions import find_condition

if TYPE_CHECKING:
    from decube.kube.api import Container, Pod

NOW_NS = 10**18
INPUTS = PodStatusInputs(["10.0.0.1"], [], {}, frozenset(), frozenset())


def pod(policy: str, *inits: Container) -> Pod:
    return {
        "metadata": {},
        "spec": {
            "restartPolicy": policy,
            "initContainers": [*inits],
            "containers": [{"name": "a"}],
        },
    }


def instance(name: str, code: int | None = None, attempt: int = 0) -> ContainerInstance:
    state: Literal["running", "exited"] = "running" if code is None else "exited"
    return ContainerInstance(
        id=f"{name}{attempt}",
        sandbox_id="p",
        name=name,
        attempt=attempt,
        state=state,
        annotations={},
        started_ns=NOW_NS,
        finished_ns=NOW_NS,
        exit_code=code or 0,
        message="why" if code else "",
        image_id="sha256:1",
    )


def synced(old: Pod, *instances: ContainerInstance, inputs: PodStatusInputs = INPUTS) -> Pod:
    state = restore_containers_from_api_status(old, PodRuntimeState([], [*instances]), NOW_NS)
    now = datetime.fromtimestamp(NOW_NS // 10**9, UTC)
    return {**old, "status": generate_pod_status(old, state, inputs, now)}


def test_a_terminal_status_outlasts_the_containers() -> None:
    """It went back to `ContainerCreating`."""
    exits = (instance("one", 0), instance("a", 1, attempt=2), instance("a", 7, attempt=3))
    failed = synced(pod("Never", {"name": "one"}), *exits)
    assert failed["status"]["phase"] == "Failed"
    assert synced(failed) == failed


def test_a_container_keeps_its_runtime_user_and_stop_signal() -> None:
    inputs = INPUTS._replace(runtime_name="cri-o")
    exited = replace(instance("a", 0), user=ContainerUser(7, 8, (9,)), stop_signal="SIGINT")
    done = synced(pod("Never"), exited, inputs=inputs)
    (status,) = done["status"]["containerStatuses"]
    assert (status["containerID"], status["stopSignal"]) == ("cri-o://a0", "SIGINT")
    assert status["user"] == {"linux": {"uid": 7, "gid": 8, "supplementalGroups": [9]}}
    assert synced(done, inputs=inputs) == done


def test_a_container_that_vanishes_has_an_unknown_result() -> None:
    lost = synced(synced(pod("Always"), instance("a", attempt=4)))
    (status,) = lost["status"]["containerStatuses"]
    assert (lost["status"]["phase"], status["restartCount"]) == ("Running", 4)
    assert status["state"]["terminated"]["reason"] == "ContainerStatusUnknown"
    (status,) = synced(lost, instance("a", attempt=5))["status"]["containerStatuses"]
    assert status["lastState"]["terminated"]["exitCode"] == 137


def test_a_pod_is_terminal_only_when_nothing_runs() -> None:
    job = pod("Never", {"name": "side", "restartPolicy": "Always"})
    assert synced(job, instance("side"), instance("a", 0))["status"]["phase"] == "Running"
    exits = (instance("side", 143), instance("a", 0))
    assert synced(job, *exits)["status"]["phase"] == "Succeeded"
    stopping = INPUTS._replace(is_stopping=True)
    assert synced(job, *exits, inputs=stopping)["status"]["phase"] == "Running"


def test_no_container_of_a_terminal_pod_waits() -> None:
    waiting = INPUTS._replace(waiting_reasons={"a": WaitingReason("RunContainerError", "")})
    for instances, is_final, code in (([instance("a", 128)], False, 128), ([], True, 137)):
        failed = synced(pod("Never"), *instances, inputs=waiting._replace(is_final=is_final))
        assert failed["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"] == code
        assert synced(failed) == failed


def test_the_incomplete_init_containers_are_named() -> None:
    target = pod("Never", {"name": "good"}, {"name": "bad"})
    status = synced(target, instance("good", 0), instance("bad", 1))["status"]
    message = find_condition(status["conditions"], "Initialized")["message"]
    assert message == "containers with incomplete status: [bad]"
    assert status["containerStatuses"][0]["state"] == {"waiting": {"reason": "PodInitializing"}}
