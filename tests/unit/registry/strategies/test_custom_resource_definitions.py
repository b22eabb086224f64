"""CRDs are rejected if they are invalid or use unsupported features."""

from __future__ import annotations

from typing import Any

import pytest

from decube.kube.field_errors import FieldErrorList
from decube.registry.strategies.custom_resource_definitions import (
    CustomResourceDefinitionStrategy,
    validate_selectable_fields,
)

STRATEGY = CustomResourceDefinitionStrategy()
TEXT = {"type": "string"}


def validation_errors(schema: Any, **changes: Any) -> list[str]:  # noqa: ANN401 - any JSON
    """Return the field errors of a CRD whose property `a` has this schema."""
    version = {
        "name": "v1",
        "served": True,
        "storage": True,
        "schema": {"openAPIV3Schema": {"type": "object", "properties": {"a": schema}}},
    }
    spec = {
        "group": "example.com",
        "names": {"plural": "widgets", "kind": "Widget"},
        "scope": "Cluster",
        "versions": [version],
        **changes,
    }
    item = {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"},
        "spec": spec,
        "status": {},
    }
    errors = FieldErrorList()
    STRATEGY.set_defaults(item)
    STRATEGY.prepare_for_create(item)
    STRATEGY.validate_create(item, errors)
    root = "spec.versions[0].schema.openAPIV3Schema.properties"
    return [str(error).replace(root, "") for error in errors]


@pytest.mark.parametrize(
    ("schema", "expected"),
    [
        (TEXT, ""),
        ({}, "[a].type: Required value: must not be empty for specified object fields"),
        ({"type": "array"}, "[a].items: Required value: must be specified"),
        ({"type": "string", "pattern": "("}, "[a].pattern: Invalid value"),
        ({"type": "string", "default": 1}, "[a].default: Invalid value"),
        ({**TEXT, "anyOf": [TEXT]}, "[a].anyOf[0].type: Forbidden: must be empty to be structural"),
        ({"type": "object", "anyOf": [{"properties": {"b": {}}}]}, ""),
        (
            {"x-kubernetes-int-or-string": True, "anyOf": [{"type": "integer"}, TEXT]},
            "",
        ),
        (
            {
                "type": "array",
                "items": {"type": "object", "properties": {"b": TEXT}},
                "x-kubernetes-list-type": "map",
                "x-kubernetes-list-map-keys": ["b"],
            },
            "[a].items.properties[b].default: Required value: this property is in",
        ),
    ],
)
def test_schemas_are_structural(schema: Any, expected: str) -> None:  # noqa: ANN401 - any JSON
    result = validation_errors(schema)
    assert len(result) == bool(expected)
    assert not expected or result[0].startswith(expected)


def test_a_junctor_at_the_root_mentions_only_declared_fields() -> None:
    schema = {"openAPIV3Schema": {"type": "object", "anyOf": [{"properties": {"b": {}}}]}}
    version = {"name": "v1", "served": True, "storage": True, "schema": schema}
    (error,) = validation_errors(TEXT, versions=[version])
    assert error.startswith("[b]: Required value: because it is defined in")


def test_a_conversion_names_its_webhook() -> None:
    field = "spec.conversion"
    assert validation_errors(TEXT, conversion={"strategy": "Webhook"}) == [
        f"{field}.webhookClientConfig: Required value: required when strategy is set to Webhook",
        f"{field}.conversionReviewVersions: Required value: must specify one of v1, v1beta1",
    ]


def test_a_kind_has_its_own_group() -> None:
    result = validation_errors(TEXT, group="example")
    assert result[0].endswith("should be a domain with at least one dot")
    assert result[1].endswith('must be spec.names.plural+"."+spec.group')


@pytest.mark.parametrize(
    ("paths", "expected"),
    [
        ([".a"], ""),
        ([""], "[0].jsonPath: Required value"),
        ([".a[0]"], '[0].jsonPath: Invalid value: ".a[0]": is an invalid path'),
        ([".metadata.name"], '[0].jsonPath: Invalid value: ".metadata.name": must not point'),
        ([".b"], '[0].jsonPath: Invalid value: ".b": must point to a field of type string'),
        ([".a", ".a"], '[1].jsonPath: Duplicate value: ".a"'),
    ],
)
def test_selectable_fields_are_simple(paths: list[str], expected: str) -> None:
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"a": TEXT}}}
    errors = FieldErrorList()
    fields = [{"jsonPath": path} for path in paths]
    validate_selectable_fields({"selectableFields": fields, "schema": schema}, "", errors)
    assert [str(error)[: len(expected)] for error in errors] == ([expected] if expected else [])
