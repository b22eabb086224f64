"""What the leader does when the machine of a replicated database's instance fails."""

from __future__ import annotations

from copy import deepcopy
from dataclasses import replace
from typing import TYPE_CHECKING

import pytest
from tests.unit.applications.test_databases import claim, nodes, running, steps_of

from decube.applications.databases.lifecycle import plan_database
from decube.applications.databases.lost_instances import REPLACEMENT_DELAY_S, SILENT_AGENT_DELAY_S
from decube.kube.lost_nodes.verdict import LOST_REASON

if TYPE_CHECKING:
    from decube.applications.databases.observed import ObservedDatabase

NOW = "2027-01-01T00:00:00Z"


def with_unready(
    *unready: str, status: str = "Unknown", reason: str = LOST_REASON
) -> ObservedDatabase:
    """Return a database whose instance N is on the node N. The first is the primary."""
    conditions = {"conditions": [{"type": "Ready", "status": status, "reason": reason}]}
    down = {name: {"metadata": {"name": name}, "status": conditions} for name in unready}
    return deepcopy(replace(running(), nodes=nodes("1", "2", "3") | down))


def blocked(dead: int, without_pod: int, absent_s: float = 0) -> ObservedDatabase:
    """Return one in which a dead node keeps its pod, and a reboot has ended that of another."""
    observed = with_unready(str(dead))
    observed.pods[dead - 1]["metadata"]["deletionTimestamp"] = NOW
    pods = [pod for number, pod in enumerate(observed.pods, 1) if number != without_pod]
    return replace(observed, pods=pods, streaming=[], absent_s={f"db-pg-{dead}": absent_s})


def steps(observed: ObservedDatabase) -> list[str]:
    plan = plan_database(observed)
    kinds = (step.obj["kind"].replace("PersistentVolumeClaim", "claim") for step in plan.steps)
    return [f"{step} ({kind})" for step, kind in zip(steps_of(plan), kinds, strict=True)]


def test_the_pod_of_a_silent_primary_is_deleted_at_once() -> None:
    """Its clients hung for five minutes, and with a dead agent no standby took over until then."""
    assert steps(with_unready("1")) == ["delete db-pg-1 (Pod)"]


def test_a_primary_whose_machine_responds_gets_time_for_its_agent() -> None:
    late = with_unready("1", reason="NodeStatusUnknown")
    assert not steps(replace(late, unreachable_s={"1": SILENT_AGENT_DELAY_S - 1}))
    assert steps(replace(late, unreachable_s={"1": SILENT_AGENT_DELAY_S})) == [
        "delete db-pg-1 (Pod)"
    ]


def test_a_primary_stays_if_no_standby_could_take_over_or_its_agent_reports() -> None:
    assert not steps(with_unready("1", "2"))
    assert not steps(with_unready("1", status="False"))


@pytest.mark.parametrize(
    ("observed", "expected"),
    [
        (blocked(dead=2, without_pod=1), ["force db-pg-2 (Pod)"]),
        (blocked(dead=3, without_pod=2), ["force db-pg-3 (Pod)"]),
        (blocked(dead=2, without_pod=3), []),
        (blocked(2, 3, REPLACEMENT_DELAY_S), ["delete db-pg-2 (claim)"]),
        (blocked(dead=2, without_pod=0, absent_s=9999), []),
        (blocked(dead=1, without_pod=2, absent_s=9999), []),
    ],
)
def test_a_dead_standby_does_not_keep_another_instance_from_its_pod(
    observed: ObservedDatabase, expected: list[str]
) -> None:
    """With one machine down, a reboot of another stopped all commits until the first returned."""
    assert steps(observed) == expected


def test_a_clone_without_a_machine_does_not_keep_another_instance_from_its_pod() -> None:
    observed = blocked(dead=2, without_pod=3)
    successor = claim("db-pg-2", is_bound=False)
    job = {"kind": "Job", "metadata": successor["metadata"]}
    observed = replace(
        observed,
        claims=[observed.claims[0], successor, observed.claims[2]],
        nodes_of_claims={"db-pg-1": "1", "db-pg-3": "3"},
        pods=observed.pods[:1],
        jobs=[job],
    )
    assert [(step.verb, step.obj) for step in plan_database(observed).steps] == [
        ("delete", job),
        ("delete", successor),
    ]


def test_the_unscheduled_pod_of_a_replaced_standby_is_deleted() -> None:
    """After a drain, the operator waited forever for that pod, whose claim was gone."""
    observed = with_unready()
    del observed.pods[2]["spec"]["nodeName"]
    observed.pods[2]["status"] = {"phase": "Pending"}
    assert not steps(observed)
    assert steps(replace(observed, claims=observed.claims[:2])) == ["delete db-pg-3 (Pod)"]
