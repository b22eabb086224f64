"""ValidatingAdmissionPolicies deny or warn before an object is stored."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from tests.support.cost import calls_on_loop
from tests.support.orchestrator.api_servers import Owners
from tests.support.orchestrator.registries import ADMISSION_API_VERSION, registry_with_admission

from decube.kube.errors import StatusError
from decube.kube.kinds import (
    CONFIG_MAPS,
    VALIDATING_ADMISSION_POLICIES,
    VALIDATING_ADMISSION_POLICY_BINDINGS,
    ResourceKind,
    built_in_kind,
)
from decube.registry.options import WriteOptions

if TYPE_CHECKING:
    from decube.registry.service import Registry

RULE = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": ["configmaps"]}


async def configure(registry: Registry, spec: dict[str, Any], **binding: object) -> None:
    """Create a policy for ConfigMaps, and its binding."""
    policy = {"matchConstraints": {"resourceRules": [RULE]}, **spec}
    for kind, content in (
        ("ValidatingAdmissionPolicy", policy),
        (
            "ValidatingAdmissionPolicyBinding",
            {"policyName": "size", "validationActions": ["Deny"], **binding},
        ),
    ):
        item = {"metadata": {"name": "size"}, "spec": content}
        await registry.create(built_in_kind(ADMISSION_API_VERSION, kind), item, WriteOptions())


async def create(registry: Registry, name: str, **data: str) -> list[str]:
    """Create a ConfigMap and return the warnings."""
    options = WriteOptions()
    item = {"metadata": {"name": name, "namespace": "default"}, "data": data}
    await registry.create(CONFIG_MAPS, item, options)
    return options.warnings


async def test_a_policy_compares_objects_with_its_parameters() -> None:
    rule = {
        "expression": "variables.size <= variables.most",
        "messageExpression": "'at most %d keys'.format([variables.most])",
        "reason": "Forbidden",
    }
    spec = {
        "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
        "matchConditions": [{"name": "new", "expression": "object.metadata.name != 'limits'"}],
        "variables": [
            {"name": "unused", "expression": "object.missing"},
            {"name": "most", "expression": "int(params.data.most)"},
            {"name": "size", "expression": "size(object.data)"},
        ],
        "validations": [rule],
    }
    reference = {"name": "limits", "parameterNotFoundAction": "Deny"}
    async with registry_with_admission() as registry:
        await create(registry, "limits", most="1")
        await configure(registry, spec, paramRef=reference)
        await create(registry, "small", a="1")
        with pytest.raises(StatusError) as raised:
            await create(registry, "large", a="1", b="2")
    assert raised.value.reason == "Forbidden"
    assert raised.value.message == (
        "configmaps \"large\" is forbidden: ValidatingAdmissionPolicy 'size' with binding 'size' "
        "denied request: at most 1 keys"
    )


async def test_a_missing_parameter_denies_even_if_the_binding_only_warns() -> None:
    """The request passed with a warning, although `parameterNotFoundAction` is `Deny`."""
    spec = {
        "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
        "validations": [{"expression": "true"}],
    }
    reference = {"name": "absent", "parameterNotFoundAction": "Deny"}
    async with registry_with_admission() as registry:
        await configure(registry, spec, paramRef=reference, validationActions=["Warn"])
        with pytest.raises(StatusError, match="failed to configure binding"):
            await create(registry, "any", a="1")


async def test_a_binding_can_warn_instead() -> None:
    spec = {"validations": [{"expression": "has(object.data.a)"}]}
    async with registry_with_admission() as registry:
        await configure(registry, spec, validationActions=["Warn", "Audit"])
        (warning,) = await create(registry, "other", b="1")
    assert warning == (
        "Validation failed for ValidatingAdmissionPolicy 'size' with binding 'size': failed "
        "expression: has(object.data.a)"
    )


@pytest.mark.parametrize(
    ("expression", "message"),
    [
        ("object.data", "must evaluate to bool but got dyn"),
        ("request.user == 'a'", "undefined field 'user'"),
        ("params == null", "undeclared reference to 'params'"),
    ],
)
async def test_expressions_are_type_checked(expression: str, message: str) -> None:
    async with registry_with_admission() as registry:
        with pytest.raises(StatusError, match=message):
            await configure(registry, {"validations": [{"expression": expression}]})


@pytest.mark.parametrize(
    "before", ["true", "lists.range(20000).all(i, i >= 0)"], ids=["loop", "thread"]
)
async def test_expressions_ask_the_authorizer(before: str) -> None:
    account = "authorizer.serviceAccount('default', 'web')"
    rule = f"{before} && {account}.group('').resource('pods').check(object.data.verb).allowed()"
    guard = Owners()
    guard.forbidden.add("delete")
    async with registry_with_admission(guard) as registry:
        await configure(registry, {"validations": [{"expression": rule}]})
        await create(registry, "allowed", verb="get")
        with pytest.raises(StatusError, match="failed expression"):
            await create(registry, "denied", verb="delete")


async def test_a_policy_that_an_earlier_release_stored_is_still_enforced() -> None:
    """Its expression is `dyn`, which is now rejected. Ignoring that error would open a hole."""
    spec = {
        "failurePolicy": "Ignore",
        "matchConstraints": {"resourceRules": [RULE]},
        "validations": [{"expression": "{'a': true, 'b': 1}[object.data.key]"}],
    }
    policy = {
        "apiVersion": ADMISSION_API_VERSION,
        "kind": VALIDATING_ADMISSION_POLICIES.kind,
        "metadata": {"name": "size"},
        "spec": spec,
    }
    binding = {
        "metadata": {"name": "size"},
        "spec": {"policyName": "size", "validationActions": ["Deny"]},
    }
    async with registry_with_admission() as registry:
        await registry.create(
            VALIDATING_ADMISSION_POLICIES, policy, WriteOptions(is_validated=True)
        )
        await registry.create(VALIDATING_ADMISSION_POLICY_BINDINGS, binding, WriteOptions())
        await create(registry, "allowed", key="a")
        with pytest.raises(StatusError, match="failed expression"):
            await create(registry, "denied", key="b")


async def test_a_policy_is_compiled_again_only_after_a_change_of_its_spec() -> None:
    def spec(result: str) -> dict[str, Any]:
        expression = f"{result} || 0 in {list(range(1, 200))}"
        return {
            "variables": [{"name": "ok", "expression": expression}],
            "validations": [{"expression": "variables.ok"}],
        }

    async def change(kind: ResourceKind, **fields: object) -> None:
        await registry.update(
            kind, ("", "size"), lambda old: {**old, "spec": old["spec"] | fields}, WriteOptions()
        )

    async with registry_with_admission() as registry:
        await configure(registry, spec("true"))
        compiling = await calls_on_loop(lambda: create(registry, "a"))
        await change(VALIDATING_ADMISSION_POLICY_BINDINGS, validationActions=["Warn"])
        assert await calls_on_loop(lambda: create(registry, "b")) < compiling / 3
        await change(VALIDATING_ADMISSION_POLICIES, **spec("false"))
        assert await create(registry, "c")
