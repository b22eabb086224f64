"""Recent recommendations and changes limit how fast a workload grows and shrinks."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from decube.controllers.autoscaler.behavior import ScalingHistory, normalize_desired_replicas

if TYPE_CHECKING:
    from tests.support.orchestrator.controllers import Json

SPEC: Json = {"minReplicas": 2, "maxReplicas": 20}


def behavior(side: str, **rules: Any) -> Json:  # noqa: ANN401
    usual = {
        "selectPolicy": "Max",
        "policies": [{"type": "Percent", "value": 100, "periodSeconds": 15}],
    }
    found = {"scaleUp": dict(usual), "scaleDown": {"stabilizationWindowSeconds": 0, **usual}}
    found[side] |= rules
    return {**SPEC, "behavior": found}


def test_a_workload_grows_at_once_but_at_most_twofold() -> None:
    assert normalize_desired_replicas(SPEC, 3, 5, ScalingHistory(), 0).replicas == 5
    found = normalize_desired_replicas(SPEC, 3, 9, ScalingHistory(), 0)
    assert (found.replicas, found.limit[0]) == (6, "ScaleUpLimit")
    assert (
        normalize_desired_replicas(SPEC, 15, 40, ScalingHistory(), 0).limit[0] == "TooManyReplicas"
    )


def test_a_workload_shrinks_after_five_minutes() -> None:
    history = ScalingHistory()
    history.add_recommendation(0, 8)
    found = normalize_desired_replicas(SPEC, 8, 3, history, 299)
    assert (found.replicas, found.stabilization[0]) == (8, "ScaleDownStabilized")
    found = normalize_desired_replicas(SPEC, 8, 1, history, 300)
    assert (found.replicas, found.limit[0]) == (2, "TooFewReplicas")


def test_policies_limit_the_change_in_a_period() -> None:
    policies = [
        {"type": "Pods", "value": 2, "periodSeconds": 60},
        {"type": "Percent", "value": 10, "periodSeconds": 60},
    ]
    spec, history = behavior("scaleDown", policies=policies), ScalingHistory()
    assert normalize_desired_replicas(spec, 10, 2, history, 0).replicas == 8
    history.add_scale_event(0, -2)
    found = normalize_desired_replicas(spec, 8, 2, history, 59)
    assert (found.replicas, found.limit[0]) == (8, "ScaleDownLimit")
    assert normalize_desired_replicas(spec, 8, 2, history, 60).replicas == 6
    careful = behavior("scaleDown", policies=policies, selectPolicy="Min")
    assert normalize_desired_replicas(careful, 10, 2, ScalingHistory(), 0).replicas == 9


def test_growth_waits_for_its_window() -> None:
    spec, history = behavior("scaleUp", stabilizationWindowSeconds=60), ScalingHistory()
    history.add_recommendation(0, 4)
    found = normalize_desired_replicas(spec, 4, 8, history, 59)
    assert (found.replicas, found.stabilization[0]) == (4, "ScaleUpStabilized")
    assert normalize_desired_replicas(spec, 4, 8, history, 60).replicas == 8


def test_a_direction_can_be_disabled() -> None:
    assert (
        normalize_desired_replicas(
            behavior("scaleDown", selectPolicy="Disabled"), 8, 2, ScalingHistory(), 0
        ).replicas
        == 8
    )
