"""Recent recommendations and changes limit how fast a workload grows and shrinks."""

from __future__ import annotations

from typing import Any

from decube.parts.orchestrator.controllers.autoscaler.behavior import History, limited

SPEC = {"minReplicas": 2, "maxReplicas": 20}


def behavior(side: str, **rules: Any) -> dict[str, Any]:  # noqa: ANN401
    usual = {
        "selectPolicy": "Max",
        "policies": [{"type": "Percent", "value": 100, "periodSeconds": 15}],
    }
    found = {"scaleUp": dict(usual), "scaleDown": {"stabilizationWindowSeconds": 0, **usual}}
    found[side] |= rules
    return {**SPEC, "behavior": found}


def test_a_workload_grows_at_once_but_at_most_twofold() -> None:
    assert limited(SPEC, 3, 5, History(), 0).size == 5
    found = limited(SPEC, 3, 9, History(), 0)
    assert (found.size, found.limit[0]) == (6, "ScaleUpLimit")
    assert limited(SPEC, 15, 40, History(), 0).limit[0] == "TooManyReplicas"


def test_a_workload_shrinks_after_five_minutes() -> None:
    history = History()
    history.recommend(0, 8)
    found = limited(SPEC, 8, 3, history, 299)
    assert (found.size, found.stabilization[0]) == (8, "ScaleDownStabilized")
    found = limited(SPEC, 8, 1, history, 300)
    assert (found.size, found.limit[0]) == (2, "TooFewReplicas")


def test_policies_limit_the_change_in_a_period() -> None:
    policies = [
        {"type": "Pods", "value": 2, "periodSeconds": 60},
        {"type": "Percent", "value": 10, "periodSeconds": 60},
    ]
    spec, history = behavior("scaleDown", policies=policies), History()
    assert limited(spec, 10, 2, history, 0).size == 8
    history.resize(0, -2)
    found = limited(spec, 8, 2, history, 59)
    assert (found.size, found.limit[0]) == (8, "ScaleDownLimit")
    assert limited(spec, 8, 2, history, 60).size == 6
    careful = behavior("scaleDown", policies=policies, selectPolicy="Min")
    assert limited(careful, 10, 2, History(), 0).size == 9


def test_growth_waits_for_its_window() -> None:
    spec, history = behavior("scaleUp", stabilizationWindowSeconds=60), History()
    history.recommend(0, 4)
    found = limited(spec, 4, 8, history, 59)
    assert (found.size, found.stabilization[0]) == (4, "ScaleUpStabilized")
    assert limited(spec, 4, 8, history, 60).size == 8


def test_a_direction_can_be_disabled() -> None:
    assert limited(behavior("scaleDown", selectPolicy="Disabled"), 8, 2, History(), 0).size == 8
