"""MutatingAdmissionPolicies patch objects before they are stored."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.registries import ADMISSION_API_VERSION, registry_with_admission

from decube.kube.errors import StatusError
from decube.kube.kinds import CONFIG_MAPS, built_in_kind
from decube.registry.options import WriteOptions

if TYPE_CHECKING:
    from decube.registry.service import Registry

RULE = {
    "apiGroups": [""],
    "apiVersions": ["v1"],
    "operations": ["CREATE", "UPDATE"],
    "resources": ["configmaps", "pods"],
}


def applied(expression: str) -> dict[str, Any]:
    """Return a mutation that applies a configuration."""
    return {"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}}


def patched(expression: str) -> dict[str, Any]:
    """Return a mutation with a JSON patch."""
    return {"patchType": "JSONPatch", "jsonPatch": {"expression": expression}}


async def configure(
    registry: Registry, *mutations: dict[str, Any], name: str = "marks", **spec: object
) -> None:
    """Create a policy for ConfigMaps and pods, and its binding."""
    binding = {"policyName": name}
    if "paramKind" in spec:
        binding["paramRef"] = {"name": "params", "parameterNotFoundAction": "Allow"}
    policy = {
        "matchConstraints": {"resourceRules": [RULE]},
        "mutations": list(mutations),
        "reinvocationPolicy": "Never",
        **spec,
    }
    for kind, content in (
        ("MutatingAdmissionPolicy", policy),
        ("MutatingAdmissionPolicyBinding", binding),
    ):
        item = {"metadata": {"name": name}, "spec": content}
        await registry.create(built_in_kind(ADMISSION_API_VERSION, kind), item, WriteOptions())


async def create(registry: Registry, name: str, **data: str) -> Any:  # noqa: ANN401 - JSON
    item = {"metadata": {"name": name, "namespace": "default"}, "data": data}
    return await registry.create(CONFIG_MAPS, item, WriteOptions())


async def test_a_policy_changes_objects_with_both_types_of_patches() -> None:
    """Such policies were stored without any effect."""
    async with registry_with_admission() as registry:
        await create(registry, "params", team="blue")
        await configure(
            registry,
            applied('Object{metadata: Object.metadata{labels: {"team": variables.team}}}'),
            patched(
                "[JSONPatch{op: 'test', path: '/metadata/labels/team', value: 'blue'},"
                " JSONPatch{op: 'add', path: '/metadata/labels/' +"
                " jsonpatch.escapeKey('example.com/b'), value: '1'}]"
            ),
            patched("[JSONPatch{op: 'test', path: '/data/c', value: 'other'}]"),
            paramKind={"apiVersion": "v1", "kind": "ConfigMap"},
            variables=[{"name": "team", "expression": "params.data.team"}],
            matchConditions=[{"name": "new", "expression": "object.metadata.name != 'plain'"}],
        )
        changed = await create(registry, "map", c="2")
        plain = await create(registry, "plain")
    assert changed["metadata"]["labels"] == {"team": "blue", "example.com/b": "1"}
    assert "labels" not in plain["metadata"]


async def test_items_of_lists_are_merged_by_their_keys() -> None:
    expression = """
        Object{spec: Object.spec{
          containers: object.spec.containers.map(c, Object.spec.containers{
            name: c.name, env: [Object.spec.containers.env{name: "ZONE", value: "a"}]})}}
    """
    container = {"name": "web", "image": "nginx", "env": [{"name": "A", "value": "1"}]}
    pod = {"metadata": {"name": "web", "namespace": "default"}, "spec": {"containers": [container]}}
    async with registry_with_admission() as registry:
        account = {"metadata": {"name": "default", "namespace": "default"}}
        await registry.create(built_in_kind("v1", "ServiceAccount"), account, WriteOptions())
        await configure(registry, applied(expression))
        stored = await registry.create(built_in_kind("v1", "Pod"), pod, WriteOptions())
    (changed,) = stored["spec"]["containers"]
    assert changed["image"] == "nginx"
    assert [variable["name"] for variable in changed["env"]] == ["A", "ZONE"]


async def test_a_policy_runs_again_after_the_changes_of_others() -> None:
    count = "string(size(object.metadata.?labels.orValue({})))"
    mark = f'Object{{metadata: Object.metadata{{annotations: {{"count": {count}}}}}}}'
    async with registry_with_admission() as registry:
        await configure(registry, applied(mark), name="a", reinvocationPolicy="IfNeeded")
        label = 'Object{metadata: Object.metadata{labels: {"a": "1"}}}'
        await configure(registry, applied(label), name="b")
        stored = await create(registry, "map")
    assert stored["metadata"]["annotations"] == {"count": "1"}


@pytest.mark.parametrize(
    ("mutation", "reason"),
    [
        (applied("Object{data: Object.data{a: 1 / 0}}"), "resulted in error"),
        (applied("Object{spec: Object.spec{a: 1}}"), "field not declared in schema"),
        (applied("Object{metadata: Object.wrong{}}"), "unexpected type name"),
        (patched("[JSONPatch{op: 'remove', path: '/data/missing'}]"), "unable to find key"),
    ],
)
async def test_a_policy_that_fails_rejects_requests_unless_it_may_fail(
    mutation: dict[str, Any], reason: str
) -> None:
    async with registry_with_admission() as registry:
        await configure(registry, mutation, failurePolicy="Ignore")
        await create(registry, "ignored", a="1")
        await configure(registry, mutation, name="strict")
        with pytest.raises(StatusError, match=reason) as raised:
            await create(registry, "map", a="1")
    assert raised.value.message.startswith("policy 'strict' with binding 'strict' denied request")
    assert raised.value.code == 403


@pytest.mark.parametrize(
    ("mutation", "reason"),
    [
        (applied('{"a": 1}'), r"must evaluate to Object but got map\(string, int\)"),
        (patched("Object{}"), r"must evaluate to list\(JSONPatch\) but got Object"),
        (applied("Object{a: params.a}"), "undeclared reference to 'params'"),
    ],
)
async def test_expressions_of_another_type_are_rejected(
    mutation: dict[str, Any], reason: str
) -> None:
    async with registry_with_admission() as registry:
        with pytest.raises(StatusError, match=reason):
            await configure(registry, mutation)


async def test_a_limit_range_checks_the_mutated_pod() -> None:
    """It rejected a pod for lacking the limit that a policy or webhook was about to set."""
    patch = """[JSONPatch{op: 'add', path: '/spec/containers/0/resources',
                          value: {'limits': {'cpu': '1'}}}]"""
    async with registry_with_admission() as registry:
        await configure(registry, patched(patch))
        for kind, fields in (
            ("ServiceAccount", {}),
            ("LimitRange", {"spec": {"limits": [{"type": "Pod", "max": {"cpu": "2"}}]}}),
            ("Pod", {"spec": {"containers": [{"name": "web", "image": "nginx"}]}}),
        ):
            item = {"metadata": {"name": "default", "namespace": "default"}, **fields}
            stored = await registry.create(built_in_kind("v1", kind), item, WriteOptions())
    assert stored["spec"]["containers"][0]["resources"]["limits"] == {"cpu": "1"}
