"""Unquoted `y`, `n` and keys such as `on`, in manifests that were written for any release."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.cli import InnerCli
from tests.support.orchestrator.server import Orchestrator

if TYPE_CHECKING:
    from collections.abc import Iterator

POINTS = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: points.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Point, plural: points}
  versions:
  - name: v1
    served: y
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            required: [y]
            properties:
              y: {type: integer}
              answer: {type: string, enum: [y, n]}
              shown: {type: boolean}
              free: {x-kubernetes-preserve-unknown-fields: true}
---
"""
POINT = """
apiVersion: example.com/v1
kind: Point
metadata: {name: %s, labels: {a: n}}
spec: {y: 08, answer: n, shown: n, free: %s}
"""


@pytest.fixture(scope="module")
def cli(tmp_path_factory: pytest.TempPathFactory) -> Iterator[InnerCli]:
    with Orchestrator(tmp_path_factory.mktemp("orchestrator")) as server:
        server.ensure_started()
        yield InnerCli({"DECUBE_ADDRESS": server.rest_address})


def apply(cli: InnerCli, text: str) -> tuple[dict[str, Any], str]:
    """Return the last object of a file as it is stored, and the warnings."""
    done = cli("apply", "-f", "-", "-o", "json", typed=text)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)["applied"][-1]["object"], done.stderr


def test_text_is_taken_where_a_string_is_required(cli: InnerCli) -> None:
    """`k: y` was rejected, and the key `on` silently became `true`."""
    text = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: n}\nimmutable: n\n"
    text += "data: {k: y, on: a, yes: b, 1.10: 089, null: c}"
    stored, warnings = apply(cli, text)
    assert stored["data"] == {"k": "y", "on": "a", "yes": "b", "1.10": "089", "null": "c"}
    assert (stored["metadata"]["name"], stored["immutable"]) == ("n", False)
    assert "line 5: data.k is read as text, but kubectl reads a boolean" in warnings
    assert 'line 5: the key on is read as text, but kubectl reads "true"' in warnings
    assert "immutable" not in warnings
    assert "089" not in warnings
    assert cli("diff", "-f", "-", typed=text).returncode == 0
    assert cli("delete", "-f", "-", typed=text).stdout == "configmap/n deleted\n"


@pytest.mark.parametrize(("kind", "field"), [("ConfigMap", "data"), ("Secret", "stringData")])
def test_an_object_keeps_the_key_that_kubectl_has_read(
    cli: InnerCli, kind: str, field: str
) -> None:
    text = f"{{apiVersion: v1, kind: {kind}, metadata: {{name: kept}}, {field}: {{%s: a}}}}"
    assert apply(cli, text % '"true"')[1] == ""
    stored, warnings = apply(cli, text % "on")
    assert (list(stored["data"]), 'on is read as "true"' in warnings) == (["true"], True)


def test_a_custom_resource_follows_its_schema(cli: InnerCli) -> None:
    expected = {"y": 8, "answer": "n", "shown": False, "free": True}
    for text in (POINTS + POINT % ("first", "y"), POINT % ("second", "y")):
        stored, warnings = apply(cli, text)
        assert (stored["spec"], stored["metadata"]["labels"]) == (expected, {"a": "n"})
        assert "spec.free is read as a boolean" in warnings
    apply(cli, POINT % ("older", '"y"'))
    assert apply(cli, POINT % ("older", "y"))[0]["spec"]["free"] == "y"


def test_roles_have_only_strings(cli: InnerCli) -> None:
    role = "{kind: ClusterRole, apiVersion: rbac.authorization.k8s.io/v1, metadata: {name: y}}"
    assert cli("access", "apply", "-f", "-", typed=role).stdout == "clusterrole/y applied\n"
