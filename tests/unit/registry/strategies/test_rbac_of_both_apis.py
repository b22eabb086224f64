"""The Kubernetes API and DeCube's REST API accept the same roles and bindings.

Each has a validation of its own, because access control must work without the orchestrator.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec
import pytest
from tests.support.store.backends import embedded

from decube.access.authorization.kinds import validate_selector_labels, with_default_api_groups
from decube.access.authorization.types import GROUP, AnyBinding, ClusterRole
from decube.api.access_control.bodies import Policy, item_of
from decube.api.access_control.policies import KINDS
from decube.kit.clock import ManualClock
from decube.kit.errors import Invalid
from decube.kit.ids import SequentialIds
from decube.kube.errors import StatusError
from decube.kube.kinds import NAMESPACES, built_in_kind
from decube.registry.options import WriteOptions
from decube.registry.service import Registry

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

Case = tuple[dict[str, Any], str]
"""The fields of an object, and the start of the field that is wrong; "" if none is."""

PODS = {"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]}
URLS = {"verbs": ["get"], "nonResourceURLs": ["/healthz"]}
VIEW = {"apiGroup": GROUP, "kind": "ClusterRole", "name": "view"}
HUNDRED = [str(number) for number in range(100)]
SELECTOR = "aggregationRule.clusterRoleSelectors"


def named(name: str) -> dict[str, Any]:
    return {"metadata": {"name": name}}


def rule(base: dict[str, Any], **fields: object) -> dict[str, Any]:
    return {"rules": [base | fields]}


def selector(**fields: object) -> dict[str, Any]:
    return {"aggregationRule": {"clusterRoleSelectors": [fields]}}


def expression(key: str, operator: str, *values: str) -> dict[str, Any]:
    return selector(matchExpressions=[{"key": key, "operator": operator, "values": list(values)}])


def role_ref(**fields: str) -> dict[str, Any]:
    return {"roleRef": VIEW | fields}


def subject(kind: str, name: str = "ann", **fields: str) -> dict[str, Any]:
    return {"subjects": [{"kind": kind, "name": name, **fields}]}


OF_ALL: list[Case] = [
    ({}, ""),
    *((named(name), "") for name in ("system:a", "A b", " a", "ä", "a\tb", "a" * 300, "...")),
    *((named(name), "metadata.name") for name in ("", ".", "..", "a/b", "a%b")),
    ({"metadata": {"labels": {"example.com/a": "", "b": "B_1"}}}, ""),
    *(
        ({"metadata": {"labels": labels}}, "metadata.labels")
        for labels in ({"": "a"}, {"a b": "a"}, {"a/b/c": ""}, {"a": "-"}, {"a": "a" * 64})
    ),
    ({"metadata": {"annotations": {"Example.com/a": "any text"}}}, ""),
    ({"metadata": {"annotations": {"a b": ""}}}, "metadata.annotations"),
    ({"metadata": {"annotations": {"a": "a" * (2**18 - 1)}}}, ""),
    ({"metadata": {"annotations": {"a": "a" * 2**18}}}, "metadata.annotations"),
]
OF_ROLES: list[Case] = [
    ({"rules": None}, ""),
    (rule(PODS), ""),
    (rule(PODS, verbs=[""], resourceNames=[""]), ""),
    (rule(PODS, verbs=[]), "rules[0].verbs"),
    (rule(PODS, apiGroups=[]), "rules[0].apiGroups"),
    (rule(PODS, resources=[]), "rules[0].resources"),
    (rule(PODS, verbs=HUNDRED, resourceNames=HUNDRED), ""),
    (rule(PODS, verbs=[*HUNDRED, "get"], resourceNames=HUNDRED), "rules[0]"),
    (rule(URLS, resources=["pods"]), "rules[0].nonResourceURLs"),
    (rule(URLS, resourceNames=["a"]), "rules[0].nonResourceURLs"),
]
OF_BINDINGS: list[Case] = [
    ({"subjects": None}, ""),
    ({"roleRef": {"kind": "ClusterRole", "name": "view"}}, ""),
    (role_ref(apiGroup=""), ""),
    (role_ref(apiGroup="example.com"), "roleRef.apiGroup"),
    (role_ref(kind=""), "roleRef.kind"),
    (role_ref(kind="clusterrole"), "roleRef.kind"),
    (role_ref(name="a" * 300), ""),
    *((role_ref(name=name), "roleRef.name") for name in ("", "..", "a/b")),
    (subject("User", "Ann Lee/%"), ""),
    (subject("User", namespace="team"), ""),
    (subject("Group", apiGroup=GROUP), ""),
    (subject("Group", apiGroup="example.com"), "subjects[0].apiGroup"),
    (subject("User", ""), "subjects[0].name"),
    (subject("Robot"), "subjects[0].kind"),
    (subject(""), "subjects[0].kind"),
    (subject("ServiceAccount", "a.b", namespace="Not a label"), ""),
    (subject("ServiceAccount", "Ann", namespace="team"), "subjects[0].name"),
    (subject("ServiceAccount", "a" * 254, namespace="team"), "subjects[0].name"),
    (subject("ServiceAccount", namespace="team", apiGroup=GROUP), "subjects[0].apiGroup"),
]
CASES: dict[str, list[Case]] = {
    "Role": [*OF_ALL, *OF_ROLES, (rule(URLS), "rules[0].nonResourceURLs")],
    "ClusterRole": [
        *OF_ALL,
        *OF_ROLES,
        (rule(URLS), ""),
        (rule(URLS, verbs=[]), "rules[0].verbs"),
        ({"aggregationRule": {}}, SELECTOR),
        (selector(), ""),
        (selector(matchLabels={"a": "b"}), ""),
        (selector(matchLabels={"a b": "b"}), SELECTOR),
        (selector(matchLabels={"a": "b c"}), SELECTOR),
        (expression("a", "In", "b", ""), ""),
        (expression("a", "DoesNotExist"), ""),
        (expression("a", "In"), SELECTOR),
        (expression("a", "Exists", "b"), SELECTOR),
        (expression("a", "Gt", "1"), SELECTOR),
        (expression("", "Exists"), SELECTOR),
        (expression("a b", "Exists"), SELECTOR),
        (expression("a", "NotIn", "b c"), SELECTOR),
    ],
    "RoleBinding": [
        *OF_ALL,
        *OF_BINDINGS,
        (role_ref(kind="Role"), ""),
        (subject("ServiceAccount"), ""),
    ],
    "ClusterRoleBinding": [
        *OF_ALL,
        *OF_BINDINGS,
        (role_ref(kind="Role"), "roleRef.kind"),
        (subject("ServiceAccount"), "subjects[0].namespace"),
    ],
}


@pytest.fixture
async def registry() -> AsyncIterator[Registry]:
    async with embedded() as store:
        registry = Registry(store, ManualClock(), SequentialIds())
        await registry.create(NAMESPACES, {"metadata": {"name": "team"}}, WriteOptions())
        yield registry


def complete(kind: str, fields: dict[str, Any]) -> dict[str, Any]:
    metadata = {"name": "a", "namespace": "" if kind.startswith("Cluster") else "team"}
    head = {"apiVersion": f"{GROUP}/v1", "kind": kind, **(role_ref() if "Binding" in kind else {})}
    return head | fields | {"metadata": metadata | fields.get("metadata", {})}


async def wrong_field_for_kubernetes_api(registry: Registry, body: dict[str, Any]) -> str:
    kind = built_in_kind(body["apiVersion"], body["kind"])
    try:
        await registry.create(kind, body, WriteOptions(is_dry_run=True))
    except StatusError as error:
        return str(error.details["causes"][0]["field"])
    return ""


def wrong_field_for_rest_api(body: dict[str, Any]) -> str:
    kind, metadata = KINDS[f"{body['kind'].lower()}s"], body["metadata"]
    item = item_of(kind, msgspec.convert(body, Policy), metadata["namespace"], metadata["name"])
    try:
        kind.check(with_default_api_groups(item) if isinstance(item, AnyBinding) else item)
        if isinstance(item, ClusterRole):
            validate_selector_labels(item)  # The REST API only logs this.
    except Invalid as error:
        return str(error.details["field"])
    return ""


@pytest.mark.parametrize("kind", CASES)
async def test_both_apis_reject_the_same_fields(registry: Registry, kind: str) -> None:
    """The REST API rejected long names and an empty `roleRef.apiGroup`."""
    mismatches = []
    for fields, expected in CASES[kind]:
        found = {
            "REST": wrong_field_for_rest_api(complete(kind, fields)),
            "Kubernetes": await wrong_field_for_kubernetes_api(registry, complete(kind, fields)),
        }
        mismatches += [
            f"{api} rejects {field or 'nothing'}, not {expected or 'nothing'}: {fields!s:.150}"
            for api, field in found.items()
            if not field.startswith(expected) or bool(field) != bool(expected)
        ]
    assert not mismatches, "\n".join(mismatches)
