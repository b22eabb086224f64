"""Objects are read as Kubernetes reads them."""

from __future__ import annotations

from typing import Any

import pytest

from decube.kube.schema.decoder import UnknownFieldCollector, normalize_json_as_go_struct
from decube.kube.schema.values import JsonUnmarshalError

DEPLOYMENT = "apps/v1.Deployment"


def pod(**container: object) -> dict[str, Any]:
    return {"spec": {"containers": [container]}}


def test_an_object_has_the_form_that_kubernetes_returns() -> None:
    registry = {"limits": {"cpu": 0.5, "memory": "1024Mi"}, "requests": {}}
    found = normalize_json_as_go_struct(
        pod(name="a", image="", args=[], resources=registry), "core/v1.Pod", UnknownFieldCollector()
    )
    container = {"name": "a", "resources": {"limits": {"cpu": "500m", "memory": "1Gi"}}}
    assert found == {"metadata": {}, "spec": {"containers": [container]}, "status": {}}


def test_a_field_that_is_always_there_gets_its_empty_value() -> None:
    found = normalize_json_as_go_struct({}, DEPLOYMENT, UnknownFieldCollector())
    template = {"metadata": {}, "spec": {"containers": None}}
    assert found["spec"] == {"selector": None, "template": template, "strategy": {}}


def test_times_and_quantities_are_always_there() -> None:
    """They were omitted if empty, but Kubernetes returns `lastProbeTime: null`."""
    condition = normalize_json_as_go_struct(
        {"type": "Ready"}, "core/v1.PodCondition", UnknownFieldCollector()
    )
    assert condition["lastProbeTime"] is condition["lastTransitionTime"] is None
    assert (
        normalize_json_as_go_struct({}, "core/v1.ResourceFieldSelector", UnknownFieldCollector())[
            "divisor"
        ]
        == "0"
    )
    assert normalize_json_as_go_struct({}, "meta/v1.ObjectMeta", UnknownFieldCollector()) == {}


def test_an_empty_list_is_none() -> None:
    """It stayed a list, but Kubernetes returns `null`."""
    found = normalize_json_as_go_struct(
        {"spec": {"containers": []}}, "core/v1.Pod", UnknownFieldCollector()
    )
    assert found["spec"] == {"containers": None}


def test_zero_is_kept_where_it_means_something() -> None:
    found = normalize_json_as_go_struct(
        {"spec": {"replicas": 0, "minReadySeconds": 0}}, DEPLOYMENT, UnknownFieldCollector()
    )
    assert found["spec"]["replicas"] == 0
    assert "minReadySeconds" not in found["spec"]


def test_unknown_fields_are_reported_with_their_path() -> None:
    unknown = UnknownFieldCollector()
    normalize_json_as_go_struct(
        {**pod(name="a", imgae="x"), "kindd": "Pod"}, "core/v1.Pod", unknown
    )
    assert unknown.dotted_paths == ["spec.containers[0].imgae", "kindd"]


def test_a_wrong_type_names_its_path() -> None:
    with pytest.raises(JsonUnmarshalError) as rejected:
        normalize_json_as_go_struct(
            {"spec": {"replicas": "3"}}, DEPLOYMENT, UnknownFieldCollector()
        )
    assert str(rejected.value) == (
        "json: cannot unmarshal string into Go struct field DeploymentSpec.spec.replicas of type "
        "int32"
    )


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ("2026-01-02T03:04:05.678Z", "2026-01-02T03:04:05Z"),
        ("2026-01-02T03:04:05+01:00", "2026-01-02T02:04:05Z"),
    ],
)
def test_times_are_utc_with_whole_seconds(given: str, expected: str) -> None:
    found = normalize_json_as_go_struct(
        {"metadata": {"creationTimestamp": given}}, "core/v1.Pod", UnknownFieldCollector()
    )
    assert found["metadata"]["creationTimestamp"] == expected
