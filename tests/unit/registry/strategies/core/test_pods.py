"""Pods get Kubernetes' defaults, and keep what cannot change."""

from __future__ import annotations

from copy import deepcopy
from typing import Any

import pytest

from decube.kube.field_errors import FieldErrorList
from decube.kube.schema.decoder import UnknownFieldCollector, normalize_json_as_go_struct
from decube.kube.service_accounts import build_token_volume, is_token_volume
from decube.kube.validation.images import default_pull_policy
from decube.kube.validation.pod_specs import set_pod_spec_defaults, validate_pod_template
from decube.kube.validation.warnings.pods import pod_warnings
from decube.registry.strategies.core.pods import PodStrategy

PODS = PodStrategy()


def pod(**spec: object) -> dict[str, Any]:
    """Return a pod as it is stored."""
    sent = {"spec": {"containers": [{"name": "main", "image": "nginx"}], **spec}}
    item = normalize_json_as_go_struct(sent, "core/v1.Pod", UnknownFieldCollector())
    item["metadata"]["creationTimestamp"] = "2026-01-02T03:04:05Z"
    PODS.set_defaults(item)
    PODS.prepare_for_create(item)
    return item


def update_errors(old: dict[str, Any], **spec: object) -> list[str]:
    item, errors = deepcopy(old), FieldErrorList()
    item["spec"] |= spec
    PODS.prepare_for_update(item, old)
    PODS.validate_update(item, old, errors)
    return [error.field for error in errors]


def test_a_small_pod_is_valid_with_its_defaults() -> None:
    item, errors = pod(), FieldErrorList()
    PODS.validate_create(item, errors)
    assert errors == []
    assert item["status"] == {"phase": "Pending", "qosClass": "BestEffort"}
    assert item["spec"]["containers"][0]["imagePullPolicy"] == "Always"


@pytest.mark.parametrize(
    ("image", "policy"),
    [
        ("nginx", "Always"),
        ("example.com:5000/a/nginx:latest", "Always"),
        ("nginx:1", "IfNotPresent"),
        (f"nginx@sha256:{'0' * 64}", "IfNotPresent"),
        ("not an image", "IfNotPresent"),
        ("a" * 1_000_000, "IfNotPresent"),
    ],
)
def test_images_without_a_version_are_always_pulled(image: str, policy: str) -> None:
    assert default_pull_policy(image) == policy


@pytest.mark.parametrize(
    ("requests", "limits", "quality"),
    [
        ({}, {"cpu": 1, "memory": "1Gi"}, "Guaranteed"),
        ({}, {"cpu": 1}, "Burstable"),
        ({"cpu": "500m"}, {"cpu": 1, "memory": 1}, "Burstable"),
        ({}, {"example.com/gpu": 1}, "BestEffort"),
    ],
)
def test_resources_decide_the_quality_of_service(
    requests: dict[str, Any], limits: dict[str, Any], quality: str
) -> None:
    resources = {"requests": requests, "limits": limits}
    item = pod(containers=[{"name": "main", "image": "a", "resources": resources}])
    assert item["status"]["qosClass"] == quality


def test_only_few_fields_of_a_pod_can_change() -> None:
    old = pod(activeDeadlineSeconds=10)
    image = [{**old["spec"]["containers"][0], "image": "nginx:2"}]
    assert update_errors(old, containers=image, activeDeadlineSeconds=5) == []
    assert update_errors(old, activeDeadlineSeconds=20) == ["spec.activeDeadlineSeconds"]
    assert update_errors(old, restartPolicy="Never") == ["spec"]
    assert update_errors(old, containers=None) == ["spec.containers", "spec.containers"]
    assert update_errors(old, tolerations=[{"operator": "Exists"}]) == ["spec.tolerations"]


def test_a_pod_without_containers_stays_a_record() -> None:
    record = {"metadata": {}, "spec": {"containers": None, "nodeName": "a"}, "status": {}}
    assert update_errors(record) == []
    assert update_errors(record, containers=[{"name": "a"}]) == ["spec"]
    assert PODS.deletion_grace_period_s(record, None) == 0


def test_a_pod_stops_slowly_only_on_a_node() -> None:
    assert PODS.deletion_grace_period_s(pod(), None) == 0
    running = pod(nodeName="a")
    assert PODS.deletion_grace_period_s(running, None) == 30
    assert PODS.deletion_grace_period_s(running, 5) == 5
    running["status"]["phase"] = "Succeeded"
    assert PODS.deletion_grace_period_s(running, 5) == 0


def test_a_template_is_checked_with_its_path() -> None:
    template: dict[str, Any] = {"spec": {"containers": [{"name": "A", "image": "nginx"}]}}
    template = normalize_json_as_go_struct(
        template, "core/v1.PodTemplateSpec", UnknownFieldCollector()
    )
    errors = FieldErrorList()
    set_pod_spec_defaults(template["spec"])
    validate_pod_template(template, "spec.template", errors)
    assert [error.field for error in errors] == ["spec.template.spec.containers[0].name"]


def test_a_pod_level_limit_defaults_the_request_to_that_of_the_containers() -> None:
    """The request stayed unset, so clients could not see what the scheduler counts."""
    limits = {"cpu": "2", "memory": "1Gi"}
    container = {"name": "main", "image": "a", "resources": {"requests": {"cpu": "100m"}}}
    created = pod(resources={"limits": limits}, containers=[container])
    assert created["spec"]["resources"]["requests"] == {"cpu": "100m", "memory": "1Gi"}
    assert update_errors(created, resources={"limits": limits}) == []
    assert update_errors(created, resources={"limits": {"cpu": "3"}}) == ["spec"]


def test_a_pod_stored_without_pod_level_requests_can_be_updated() -> None:
    stored = pod(resources={"limits": {"cpu": "2"}})
    stored["spec"]["resources"].pop("requests", None)
    assert update_errors(stored, activeDeadlineSeconds=5) == []


def create_errors(item: dict[str, Any]) -> list[str]:
    errors = FieldErrorList()
    PODS.validate_create(item, errors)
    return [error.field for error in errors]


def test_the_token_volume_would_pass_the_checks_that_it_skips() -> None:
    volume = build_token_volume("token")
    volume["projected"]["sources"].reverse()
    assert not is_token_volume(volume)
    item = pod(volumes=[deepcopy(volume)])
    assert item["spec"]["volumes"] == [volume]
    assert create_errors(item) == []
    assert list(pod_warnings(item)) == []


def test_a_volume_that_resembles_the_token_volume_is_validated() -> None:
    short_lived = build_token_volume("short-lived")
    short_lived["projected"]["sources"][0]["serviceAccountToken"]["expirationSeconds"] = 1
    two_sources = {**build_token_volume("two-sources"), "emptyDir": {}}
    assert create_errors(pod(volumes=[short_lived, two_sources, build_token_volume("A")])) == [
        "spec.volumes[0].projected.sources[0].serviceAccountToken.expirationSeconds",
        "spec.volumes[1].projected",
        "spec.volumes[2].name",
    ]


@pytest.mark.parametrize(
    ("volume", "details"),
    [
        ({"name": "env"}, []),
        ({"name": "other"}, ['Not found: "env"']),
        (
            {"name": "env", "secret": {"secretName": "env"}},
            ['Invalid value: "env": referenced volume must be of type emptyDir'],
        ),
    ],
)
def test_an_env_file_is_in_an_empty_dir(volume: dict[str, Any], details: list[str]) -> None:
    """Any volume name was accepted, and the container never started."""
    source = {"fileKeyRef": {"volumeName": "env", "path": "file", "key": "A"}}
    container = {"name": "main", "image": "nginx", "env": [{"name": "A", "valueFrom": source}]}
    errors, path = FieldErrorList(), "spec.containers[0].env[0].valueFrom.fileKeyRef.volumeName"
    PODS.validate_create(pod(containers=[container], volumes=[volume]), errors)
    assert [str(error) for error in errors] == [f"{path}: {detail}" for detail in details]


def test_a_static_pod_gets_no_ephemeral_containers() -> None:
    """They were accepted, and never ran."""
    old, errors = pod(nodeName="node"), FieldErrorList()
    old["metadata"]["annotations"] = {"kubernetes.io/config.mirror": "hash"}
    new = deepcopy(old)
    new["spec"]["ephemeralContainers"] = [{"name": "debug", "image": "shell"}]
    PODS.set_defaults(new)
    PODS.validate_subresource_update(new, old, "ephemeralcontainers", errors)
    assert str(errors).endswith("static pods do not support ephemeral containers")
