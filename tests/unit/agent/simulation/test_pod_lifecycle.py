"""Simulated nodes run, finish, fail or hang pods as their annotations say."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from decube.agent.simulation.pod_lifecycle import simulate_pod_sync
from decube.agent.simulation.pod_status import PodAddresses
from decube.kube.conditions import find_condition
from decube.model.timestamps import rfc3339

ADDRESSES = PodAddresses("172.16.0.1", "10.128.0.1")
START = datetime(2026, 1, 1, tzinfo=UTC)


def pod(restart_policy: str = "Always", **annotations: str) -> dict[str, Any]:
    named = {
        f"simulation.decube.io/{name.replace('_', '-')}": text for name, text in annotations.items()
    }
    return {
        "metadata": {"name": "a", "annotations": named, "generation": 1},
        "spec": {
            "containers": [{"name": "main", "image": "web"}],
            "restartPolicy": restart_policy,
        },
        "status": {"phase": "Pending"},
    }


def history(item: dict[str, Any], until_s: float = 100) -> list[tuple[float, str, int]]:
    """Return when the pod changes, how kubectl shows it, and its restarts."""
    found, passed_s = [], 0.0
    while passed_s <= until_s:
        transition = simulate_pod_sync(item, ADDRESSES, START + timedelta(seconds=passed_s))
        if transition.pod is not None:
            item = transition.pod
            (container,) = item["status"]["containerStatuses"]
            (state,) = container["state"].values()
            shown = state.get("reason", item["status"]["phase"])
            found.append((passed_s, shown, container["restartCount"]))
        if transition.requeue_after_s is None:
            break
        passed_s += transition.requeue_after_s
    return found


def conditions(item: dict[str, Any]) -> dict[str, str]:
    return {condition["type"]: condition["status"] for condition in item["status"]["conditions"]}


def test_a_pod_runs_until_it_is_deleted() -> None:
    assert history(pod()) == [(0, "Running", 0)]
    running = simulate_pod_sync(pod(), ADDRESSES, START).pod
    assert running is not None
    status = running["status"]
    assert (status["podIP"], status["hostIP"]) == ("10.128.0.1", "172.16.0.1")
    assert status["startTime"] == rfc3339(START)
    assert set(conditions(running).values()) == {"True"}


@pytest.mark.parametrize(
    ("policy", "outcome", "expected"),
    [
        ("Never", "succeed", [(0, "Running", 0), (5, "Completed", 0)]),
        ("Never", "fail", [(0, "Running", 0), (5, "Error", 0)]),
        ("OnFailure", "succeed", [(0, "Running", 0), (5, "Completed", 0)]),
    ],
)
def test_a_pod_finishes(policy: str, outcome: str, expected: object) -> None:
    assert history(pod(policy, outcome=outcome, run_seconds="5")) == expected


def test_a_failing_container_starts_again_later_each_time() -> None:
    assert history(pod(outcome="fail", run_seconds="5"), until_s=50) == [
        (0, "Running", 0),
        (5, "Running", 1),
        (10, "CrashLoopBackOff", 1),
        (20, "Running", 2),
        (25, "CrashLoopBackOff", 2),
        (45, "Running", 3),
        (50, "CrashLoopBackOff", 3),
    ]


def test_a_pod_of_a_job_succeeds() -> None:
    item = pod("Never")
    item["metadata"]["ownerReferences"] = [{"kind": "Job", "name": "a"}]
    assert history(item) == [(0, "Running", 0), (1, "Completed", 0)]


def test_a_pod_waits_for_its_readiness_gates() -> None:
    item = pod()
    item["spec"]["readinessGates"] = [{"conditionType": "example.com/ready"}]
    running = simulate_pod_sync(item, ADDRESSES, START).pod
    assert running is not None
    assert conditions(running)["Ready"] == "False"
    met = {"type": "example.com/ready", "status": "True"}
    running["status"]["conditions"].append(met)
    ready = simulate_pod_sync(running, ADDRESSES, START).pod
    assert ready is not None
    assert conditions(ready)["Ready"] == "True"
    assert simulate_pod_sync(ready, ADDRESSES, START).pod is None


@pytest.mark.parametrize(
    ("annotations", "stops_after_s"),
    [({"stop_seconds": "3"}, 3), ({"outcome": "hang"}, 30), ({}, 1.5)],
)
def test_a_deleted_pod_stops(annotations: dict[str, str], stops_after_s: float) -> None:
    """Without annotations, it was gone before a client could read its last state."""
    item = pod(**annotations)
    started = simulate_pod_sync(item, ADDRESSES, START).pod
    assert started is not None
    item = started
    item["metadata"] |= {
        "deletionTimestamp": rfc3339(START + timedelta(seconds=30)),
        "deletionGracePeriodSeconds": 30,
    }
    assert simulate_pod_sync(item, ADDRESSES, START).requeue_after_s == stops_after_s
    stopped = simulate_pod_sync(item, ADDRESSES, START + timedelta(seconds=stops_after_s)).pod
    assert stopped is not None
    assert stopped["metadata"]["deletionGracePeriodSeconds"] == 0


def test_a_running_pod_shows_which_spec_its_node_has_seen() -> None:
    """Clients waited forever for the node to notice a changed spec."""
    running = simulate_pod_sync(pod(), ADDRESSES, START).pod
    assert running is not None
    assert simulate_pod_sync(running, ADDRESSES, START).pod is None
    running["metadata"]["generation"] = 2
    changed = simulate_pod_sync(running, ADDRESSES, START).pod
    assert changed is not None
    observed = {"observedGeneration": 2}
    updated = [condition | observed for condition in running["status"]["conditions"]]
    assert changed["status"] == {**running["status"], **observed, "conditions": updated}


def status_after(item: dict[str, Any], *times_s: float) -> dict[str, Any]:
    for time_s in times_s:
        item = simulate_pod_sync(item, ADDRESSES, START + timedelta(seconds=time_s)).pod or item
    return item["status"]


def on_exit_code_1(action: str) -> dict[str, Any]:
    rule = {"action": action, "exitCodes": {"operator": "In", "values": [1]}}
    return {"restartPolicy": "Never", "restartPolicyRules": [rule]}


@pytest.mark.parametrize(
    ("policy", "fields", "expected"),
    [
        ("Always", {"restartPolicy": "Never"}, [("running", 2), ("terminated", 0)]),
        ("Never", {"restartPolicy": "OnFailure"}, [("terminated", 0), ("running", 2)]),
        ("Never", on_exit_code_1("Restart"), [("terminated", 0), ("running", 2)]),
        ("Never", on_exit_code_1("RestartAllContainers"), [("running", 2), ("running", 2)]),
    ],
)
def test_containers_restart_by_their_own_policy_and_rules(
    policy: str, fields: dict[str, Any], expected: object
) -> None:
    """Only the pod's `restartPolicy` counted, unlike on a real node."""
    item = pod(policy, outcome="fail", run_seconds="5")
    item["spec"]["containers"].append({"name": "second", **fields})
    status = status_after(item, 0, 5, 10, 20)
    assert status["phase"] == "Running"
    assert [
        (*container["state"], container["restartCount"])
        for container in status["containerStatuses"]
    ] == expected


def test_a_long_run_resets_the_backoff() -> None:
    """The delay kept growing, unlike on a real node."""
    assert history(pod(outcome="fail", run_seconds="600"), until_s=1200) == [
        (0, "Running", 0),
        (600, "Running", 1),
        (1200, "Running", 2),
    ]


def test_conditions_are_those_of_a_real_node() -> None:
    """A pod without init containers was not `Initialized`, and the messages differed."""
    item = pod(outcome="hang")
    item["spec"]["containers"].append({"name": "second"})
    reported = status_after(item, 0)["conditions"]
    assert find_condition(reported, "Initialized")["status"] == "True"
    assert find_condition(reported, "Ready")["message"].endswith("unready status: [main second]")
