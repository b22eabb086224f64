"""The small core kinds get Kubernetes' defaults and errors."""

from __future__ import annotations

from copy import deepcopy
from typing import Any

import pytest

from decube.kube.field_errors import FieldErrorList
from decube.kube.kinds import NAMESPACES, SERVICES, built_in_kind
from decube.kube.schema.decoder import UnknownFieldCollector, normalize_json_as_go_struct
from decube.kube.schema.types import go_struct_name_of_kind
from decube.model.cluster_networks import DEFAULT_NETWORKS
from decube.registry.strategies.lookup import strategy_for_kind


def made(kind: str, **fields: object) -> tuple[dict[str, Any], list[str]]:
    """Return a new object as it is stored, and the fields that are wrong."""
    names = {"apiVersion": "v1", "kind": kind}
    sent = {**names, "metadata": {"name": "a", "namespace": "default"}, **fields}
    item = normalize_json_as_go_struct(
        sent, go_struct_name_of_kind("v1", kind), UnknownFieldCollector()
    )
    item["metadata"]["creationTimestamp"] = "2026-01-02T03:04:05Z"
    strategy, errors = strategy_for_kind(built_in_kind("v1", kind)), FieldErrorList()
    strategy.set_defaults(item)
    strategy.prepare_for_create(item)
    errors += strategy.init_ip_families(item, None, DEFAULT_NETWORKS)
    strategy.validate_create(item, errors)
    return item, [error.field for error in errors]


def changed(kind: str, old: dict[str, Any], **spec: object) -> tuple[dict[str, Any], list[str]]:
    """Return an object after a change of its spec, and the fields that are wrong."""
    item, errors = deepcopy(old), FieldErrorList()
    item["spec"] |= spec
    strategy = strategy_for_kind(built_in_kind("v1", kind))
    strategy.set_defaults(item)
    strategy.prepare_for_update(item, old)
    errors += strategy.init_ip_families(item, old, DEFAULT_NETWORKS)
    strategy.validate_update(item, old, errors)
    return item, [error.field for error in errors]


def test_plain_texts_of_a_secret_are_encoded() -> None:
    item, faults = made("Secret", data={"a": "YQ=="}, stringData={"b": "ä"})
    assert item["data"] == {"a": "YQ==", "b": "w6Q="}
    assert item["type"] == "Opaque"
    assert "stringData" not in item
    assert faults == []


def test_a_namespace_has_its_name_as_a_label() -> None:
    item, _ = made("Namespace")
    assert item["metadata"]["labels"] == {"kubernetes.io/metadata.name": "a"}
    assert item["spec"] == {"finalizers": ["kubernetes"]}
    assert item["status"] == {"phase": "Active"}


def test_only_finalize_changes_the_finalizers_of_a_namespace() -> None:
    old, _ = made("Namespace")
    strategy, item = strategy_for_kind(NAMESPACES), {**deepcopy(old), "spec": {}}
    strategy.prepare_for_subresource_update(item, old, "finalize")
    assert item["spec"] == {}
    strategy.prepare_for_update(item, old)
    assert item["spec"] == old["spec"]


def test_a_service_keeps_the_addresses_that_were_reserved() -> None:
    old, _ = made("Service", spec={"type": "NodePort", "ports": [{"port": 80}]})
    old["spec"] |= {"clusterIP": "10.96.0.5", "clusterIPs": ["10.96.0.5"]}
    old["spec"]["ports"][0]["nodePort"] = 30080
    sent = {name: value for name, value in old["spec"].items() if "cluster" not in name}
    item = {**old, "spec": {**sent, "ports": [{"port": 80, "targetPort": 8080}]}}
    strategy_for_kind(SERVICES).set_defaults(item)
    strategy_for_kind(SERVICES).prepare_for_update(item, old)
    assert item["spec"]["clusterIPs"] == ["10.96.0.5"]
    assert item["spec"]["ports"][0]["nodePort"] == 30080
    _, faults = changed("Service", old, clusterIP="10.96.0.6", clusterIPs=["10.96.0.6"])
    assert faults == ["spec.clusterIPs[0]"]


def test_an_external_name_has_no_address() -> None:
    old, _ = made("Service", spec={"ports": [{"port": 80, "nodePort": 0}]})
    old["spec"] |= {"clusterIP": "10.96.0.5", "clusterIPs": ["10.96.0.5"]}
    item, faults = changed("Service", old, type="ExternalName", externalName="example.com")
    assert item["spec"].keys().isdisjoint({"clusterIP", "clusterIPs", "ipFamilies"})
    assert faults == []


def test_a_bound_claim_can_only_grow() -> None:
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "2Gi"}}}
    old, faults = made("PersistentVolumeClaim", spec=spec)
    old["status"] = {"phase": "Bound", "capacity": {"storage": "2Gi"}}
    assert faults == []

    def resized(size: str) -> list[str]:
        registry = {"requests": {"storage": size}}
        return changed("PersistentVolumeClaim", old, resources=registry)[1]

    assert resized("3Gi") == []
    assert resized("1Gi") == ["spec.resources.requests.storage"]
    assert changed("PersistentVolumeClaim", old, accessModes=["ReadWriteMany"])[1] == ["spec"]


@pytest.mark.parametrize(
    ("kind", "fields", "faults"),
    [
        ("ConfigMap", {"data": {"a/b": ""}}, ["data[a/b]"]),
        ("Secret", {"type": "kubernetes.io/tls"}, ["data[tls.crt]", "data[tls.key]"]),
        ("Service", {}, ["spec.ports"]),
        (
            "Node",
            {"spec": {"taints": [{"key": "a", "effect": "x"}]}},
            ["metadata.taints[0].effect"],
        ),
        ("Endpoints", {"subsets": [{}]}, ["subsets[0]"]),
        ("ResourceQuota", {"spec": {"hard": {"pods": "1500m"}}}, ["spec.hard[pods]"]),
        ("LimitRange", {"spec": {"limits": [{"type": "x"}]}}, ["spec.limits[0].type"]),
        ("ReplicationController", {}, ["spec.selector", "spec.template"]),
        ("Event", {"involvedObject": {"namespace": "b"}}, ["involvedObject.namespace"]),
        ("PodTemplate", {}, ["template.spec.containers"]),
    ],
)
def test_usual_mistakes_name_the_field(
    kind: str, fields: dict[str, Any], faults: list[str]
) -> None:
    assert made(kind, **fields)[1] == faults


def test_a_node_stored_with_two_different_pod_cidrs_keeps_the_one_in_use() -> None:
    old, _ = made("Node", spec={"podCIDRs": ["10.1.0.0/24"]})
    old["spec"]["podCIDR"] = "10.2.0.0/24"
    node, faults = changed("Node", old, unschedulable=True)
    assert (node["spec"]["podCIDRs"], faults) == (["10.1.0.0/24"], [])


def test_an_external_name_drops_a_valid_internal_traffic_policy() -> None:
    """A new Service kept it."""
    spec = {"type": "ExternalName", "externalName": "example.com"}
    item, faults = made("Service", spec={**spec, "internalTrafficPolicy": "Local"})
    assert (item["spec"].get("internalTrafficPolicy"), faults) == (None, [])
    _, faults = made("Service", spec={**spec, "internalTrafficPolicy": "Odd"})
    assert faults == ["spec.internalTrafficPolicy"]
