"""Policies in CEL check objects before they are stored."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from tests.support.registries import ADMISSION_API_VERSION, MAPS, registry_with_admission

from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.kinds import kind_of
from decube.parts.orchestrator.registry.options import WriteOptions

if TYPE_CHECKING:
    from decube.parts.orchestrator.registry.service import Registry

RULE = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": ["configmaps"]}


async def configure(resources: Registry, spec: dict[str, Any], **binding: object) -> None:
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
        await resources.create(kind_of(ADMISSION_API_VERSION, kind), item, WriteOptions())


async def create(resources: Registry, name: str, **data: str) -> list[str]:
    """Create a ConfigMap and return the warnings."""
    options = WriteOptions()
    item = {"metadata": {"name": name, "namespace": "default"}, "data": data}
    await resources.create(MAPS, item, options)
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
    async with registry_with_admission() as resources:
        await create(resources, "limits", most="1")
        await configure(resources, spec, paramRef=reference)
        await create(resources, "small", a="1")
        with pytest.raises(StatusError) as refused:
            await create(resources, "large", a="1", b="2")
    assert refused.value.reason == "Forbidden"
    assert refused.value.message == (
        "configmaps \"large\" is forbidden: ValidatingAdmissionPolicy 'size' with binding 'size' "
        "denied request: at most 1 keys"
    )


async def test_a_binding_can_warn_instead() -> None:
    spec = {"validations": [{"expression": "has(object.data.a)"}]}
    async with registry_with_admission() as resources:
        await configure(resources, spec, validationActions=["Warn", "Audit"])
        (warning,) = await create(resources, "other", b="1")
    assert warning == (
        "Validation failed for ValidatingAdmissionPolicy 'size' with binding 'size': failed "
        "expression: has(object.data.a)"
    )


async def test_expressions_that_the_library_does_not_know_are_refused() -> None:
    spec = {"validations": [{"expression": "authorizer.path('/').check('get').allowed()"}]}
    async with registry_with_admission() as resources:
        with pytest.raises(StatusError, match="undeclared reference to 'authorizer'"):
            await configure(resources, spec)
