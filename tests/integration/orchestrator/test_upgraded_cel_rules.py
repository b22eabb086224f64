"""CEL that the last release stored, but today's checker rejects, does not lock objects in."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
import yaml
from tests.support.node import DECUBE, QuickEtcd
from tests.support.old_release import extract_old_program, old_cel_environment
from tests.support.orchestrator.server import Orchestrator

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]
UNIQUE = "self.items.all(a, self.items.exists_one(b, a == b))"
RULES = {
    "misspelled": "!has(self.sise) && self.size < 10",
    "mistyped": "self.size < 10 && self.size != 'ten'",
    "expensive": f"self.size < 10 && {UNIQUE}",
}
"""Each demands a size below 10, and a new CRD could not have it."""
POLICY = """
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: small}
spec:
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], resources: [configmaps], operations: ["*"]}
    objectSelector: {matchLabels: {checked: "true"}}
  validations:
    - expression: "object == null || size(object.data.size) < size(['mixed', 1])"
      message: too large
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: small}
spec: {policyName: small, validationActions: [Deny]}
"""
CONFIG_MAP = """
{apiVersion: v1, kind: ConfigMap, metadata: {name: a, labels: {checked: "true"}}, data: {size: "1"}}
"""


def definition(name: str, group: str = "example.com") -> str:
    fields = {"size": {"type": "integer"}, "items": {"type": "array", "items": {"type": "string"}}}
    rules = [{"rule": RULES[name], "message": "too large"}]
    spec = {"type": "object", "properties": fields, "x-kubernetes-validations": rules}
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}
    return json.dumps(
        {
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": f"{name}.{group}"},
            "spec": {
                "group": group,
                "scope": "Namespaced",
                "names": {"plural": name, "kind": name.title(), "singular": f"{name}-one"},
                "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
            },
        }
    )


def custom_object(kind: str, name: str, item_count: int = 2) -> str:
    metadata = {"name": name, "finalizers": ["example.com/keep"]}
    spec = {"size": 1, "items": [str(number) for number in range(item_count)]}
    names = {"apiVersion": "example.com/v1", "kind": kind.title()}
    return json.dumps({**names, "metadata": metadata, "spec": spec})


def patch(server: Orchestrator, name: str, change: str, *, is_ok: bool = True) -> str:
    body = json.dumps(yaml.safe_load(change))
    return server.kubectl("patch", name, "--type=merge", "-p", body, is_ok=is_ok)


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    """Return today's server with the data of the old one, which needs an etcd."""
    directory = tmp_path_factory.mktemp("upgrade")
    with QuickEtcd(directory) as etcd:
        etcd.ensure_started()
        store = {"DECUBE_STORE_BACKEND": "etcd", "DECUBE_STORE_ENDPOINTS": etcd.etcd_address}
        with Orchestrator(directory, **store) as upgraded:
            upgraded.command[0] = str(extract_old_program(directory))
            settings = upgraded.environment
            upgraded.environment = {**settings, **old_cel_environment(directory)}
            upgraded.ensure_started()
            stored = (*map(definition, RULES), CONFIG_MAP, POLICY)
            upgraded.kubectl(
                "create", "--validate=false", "-f-", given="---\n" + "\n---\n".join(stored)
            )
            upgraded.kubectl("wait", "--for=condition=Established", "crds", "--all")
            objects = "\n".join(custom_object(kind, "a") for kind in RULES)
            upgraded.kubectl("create", "--validate=false", "-f-", given=objects)
            assert upgraded.stop() == 0
            upgraded.command[0], upgraded.environment = str(DECUBE), settings
            upgraded.ensure_started()
            yield upgraded


@pytest.mark.parametrize("kind", RULES)
def test_a_stored_rule_keeps_running(server: Orchestrator, kind: str) -> None:
    new = definition(kind, "example.org")
    assert "x-kubernetes-validations" in server.kubectl("create", "-f-", given=new, is_ok=False)
    patch(server, f"{kind}/a", "spec: {size: 2}")
    assert "too large" in patch(server, f"{kind}/a", "spec: {size: 10}", is_ok=False)
    with_status = definition(kind).replace('"served"', '"subresources": {"status": {}}, "served"')
    server.kubectl("apply", "-f-", given=with_status)
    if kind == "expensive":
        large = custom_object(kind, "large", item_count=2000)
        assert "cost limit" in server.kubectl("create", "-f-", given=large, is_ok=False)
    server.kubectl("delete", f"{kind}/a", "--wait=false")
    patch(server, f"{kind}/a", "metadata: {finalizers: null}")
    server.kubectl("delete", "crd", f"{kind}.example.com")


def test_a_stored_policy_keeps_running(server: Orchestrator) -> None:
    new = POLICY.partition("---")[0].replace("small", "new")
    assert "compilation failed" in server.kubectl("create", "-f-", given=new, is_ok=False)
    patch(server, "configmap/a", "data: {size: '2'}")
    assert "too large" in patch(server, "configmap/a", "data: {size: '10'}", is_ok=False)
    patch(server, "validatingadmissionpolicy/small", "spec: {failurePolicy: Ignore}")
    server.kubectl("delete", "configmap/a", "validatingadmissionpolicy/small")
