"""Definitions are refused if they have mistakes, or need what the server does not support."""

from __future__ import annotations

from typing import Any

import pytest

from decube.parts.orchestrator.model.field_errors import FieldErrors
from decube.parts.orchestrator.registry.strategies.custom_resource_definitions import (
    CustomResourceDefinitionStrategy,
    validate_selectable_fields,
)

RULES = CustomResourceDefinitionStrategy()
TEXT = {"type": "string"}


def faults(schema: Any, **changes: Any) -> list[str]:  # noqa: ANN401 - any JSON
    """Return why a definition with these fields of its schema is refused."""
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
    causes = FieldErrors()
    RULES.set_defaults(item)
    RULES.prepare_for_create(item)
    RULES.validate_create(item, causes)
    root = "spec.versions[0].schema.openAPIV3Schema.properties"
    return [str(cause).replace(root, "") for cause in causes]


@pytest.mark.parametrize(
    ("schema", "wanted"),
    [
        (TEXT, ""),
        ({}, "[a].type: Required value: must not be empty for specified object fields"),
        ({"type": "array"}, "[a].items: Required value: must be specified"),
        ({"type": "string", "pattern": "("}, "[a].pattern: Invalid value"),
        ({"type": "string", "default": 1}, "[a].default: Invalid value"),
        ({**TEXT, "anyOf": [TEXT]}, "[a].anyOf[0].type: Forbidden: must be empty to be structural"),
        (
            {"type": "object", "anyOf": [{"properties": {"b": {}}}]},
            "[a].properties[b]: Required value: because it is defined in [a].anyOf[0]",
        ),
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
        ({"type": "string", "format": "isbn"}, "[a].format: Forbidden: this server does not"),
    ],
)
def test_schemas_are_structural(schema: Any, wanted: str) -> None:  # noqa: ANN401 - any JSON
    found = faults(schema)
    assert len(found) == bool(wanted)
    assert not wanted or found[0].startswith(wanted)


def test_a_conversion_names_its_webhook() -> None:
    field = "spec.conversion"
    assert faults(TEXT, conversion={"strategy": "Webhook"}) == [
        f"{field}.webhookClientConfig: Required value: required when strategy is set to Webhook",
        f"{field}.conversionReviewVersions: Required value: must specify one of v1, v1beta1",
    ]


def test_a_kind_has_its_own_group() -> None:
    found = faults(TEXT, group="example")
    assert found[0].endswith("should be a domain with at least one dot")
    assert found[1].endswith('must be spec.names.plural+"."+spec.group')


@pytest.mark.parametrize(
    ("paths", "wanted"),
    [
        ([".a"], ""),
        ([""], "[0].jsonPath: Required value"),
        ([".a[0]"], '[0].jsonPath: Invalid value: ".a[0]": is an invalid path'),
        ([".metadata.name"], '[0].jsonPath: Invalid value: ".metadata.name": must not point'),
        ([".b"], '[0].jsonPath: Invalid value: ".b": must point to a field of type string'),
        ([".a", ".a"], '[1].jsonPath: Duplicate value: ".a"'),
    ],
)
def test_fields_to_select_by_are_simple(paths: list[str], wanted: str) -> None:
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"a": TEXT}}}
    causes = FieldErrors()
    fields = [{"jsonPath": path} for path in paths]
    validate_selectable_fields({"selectableFields": fields, "schema": schema}, "", causes)
    assert [str(cause)[: len(wanted)] for cause in causes] == ([wanted] if wanted else [])
