"""Kinds that users define, with a real kubectl."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.crds import wait_until_established
from tests.support.orchestrator.server import Orchestrator

if TYPE_CHECKING:
    from collections.abc import Iterator

WIDGETS = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  names: {plural: widgets, kind: Widget, shortNames: [wd], categories: [tools]}
  scope: Namespaced
  versions:
  - name: v1beta1
    served: true
    storage: false
    deprecated: true
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
  - name: v1
    served: true
    storage: true
    subresources:
      status: {}
      scale:
        specReplicasPath: .spec.replicas
        statusReplicasPath: .status.replicas
        labelSelectorPath: .status.selector
    selectableFields: [{jsonPath: .spec.size}]
    additionalPrinterColumns:
    - {name: Wanted, type: integer, jsonPath: .spec.replicas}
    - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            description: What is wanted.
            x-kubernetes-validations:
            - {rule: "!has(self.size) || self.size != 'huge'", message: it does not fit}
            properties:
              size: {type: string, description: How large the widget is.}
              replicas: {type: integer, default: 1}
              ports:
                type: array
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [name]
                items:
                  type: object
                  required: [name]
                  properties: {name: {type: string}, number: {type: integer}}
          status: {type: object, x-kubernetes-preserve-unknown-fields: true}
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("orchestrator")) as opened:
        opened.ensure_started()
        define(opened, WIDGETS, "widgets.example.com")
        yield opened


def define(server: Orchestrator, text: str, name: str) -> None:
    server.kubectl("apply", "-f", "-", given=text)
    wait_until_established(server.kubectl, name)


def widget(name: str, **spec: Any) -> str:  # noqa: ANN401 - any JSON
    return json.dumps(
        {
            "apiVersion": "example.com/v1",
            "kind": "Widget",
            "metadata": {"name": name},
            "spec": spec,
        }
    )


def test_lists_select_by_fields_of_the_definition(server: Orchestrator) -> None:
    """Definitions with such fields were rejected, so cert-manager could not be installed."""
    for name, size in (("one", "small"), ("two", "medium")):
        server.kubectl("create", "-f", "-", given=widget(name, size=size))
    by_size = ("get", "widgets", "-o", "name", "--field-selector")
    assert server.kubectl(*by_size, "spec.size=medium") == "widget.example.com/two\n"
    rejected = server.kubectl(*by_size, "spec.replicas=1", is_ok=False)
    assert "field label not supported: spec.replicas" in rejected
    server.kubectl("delete", "widgets", "one", "two")


def test_a_new_kind_is_discovered(server: Orchestrator) -> None:
    listed = server.kubectl("api-resources", "--api-group=example.com", "--no-headers")
    assert listed.split() == ["widgets", "wd", "example.com/v1", "true", "Widget"]
    assert "How large the widget is." in server.kubectl("explain", "widget.spec")


def test_openapi_v2_has_all_kinds_in_protobuf(server: Orchestrator) -> None:
    """It was empty, and the JSON had only custom kinds."""
    explain = ("explain", "--output=plaintext-openapiv2")
    assert "How large the widget is." in server.kubectl(*explain, "widget.spec")
    assert "<map[string]string>" in server.kubectl(*explain, "configmap.data")


def test_objects_are_applied_scaled_and_shown(server: Orchestrator) -> None:
    server.kubectl("apply", "-f", "-", given=widget("a", size="small"))
    server.kubectl("apply", "-f", "-", given=widget("a", size="large"))
    server.kubectl("scale", "wd/a", "--replicas=3")
    ready = '{"status":{"conditions":[{"type":"Ready","status":"True"}],"replicas":3}}'
    server.kubectl("patch", "wd", "a", "--subresource=status", "--type=merge", "-p", ready)
    lines = server.kubectl("get", "tools", "--field-selector=metadata.name=a").splitlines()
    assert [line.split() for line in lines] == [["NAME", "WANTED", "READY"], ["a", "3", "True"]]
    path = "-o=jsonpath={.metadata.generation} {.spec.size}"
    assert server.kubectl("get", "widget", "a", path) == "3 large"


def test_unknown_fields_are_rejected_or_left_out(server: Orchestrator) -> None:
    given = widget("b", colour="red")
    rejected = server.kubectl("create", "-f", "-", given=given, is_ok=False)
    assert 'unknown field "spec.colour"' in rejected
    server.kubectl("create", "--validate=ignore", "-f", "-", given=given)
    assert server.kubectl("get", "wd", "b", "-o=jsonpath={.spec}") == '{"replicas":1}'


def test_rules_reject_objects(server: Orchestrator) -> None:
    rejected = server.kubectl("create", "-f", "-", given=widget("e", size="huge"), is_ok=False)
    assert "spec: Invalid value: it does not fit" in rejected


def test_items_with_keys_have_their_own_managers(server: Orchestrator) -> None:
    for manager in ("one", "two"):
        given = widget("c", ports=[{"name": manager, "number": 1}])
        command = ("apply", "--server-side", f"--field-manager={manager}", "-f", "-")
        server.kubectl(*command, given=given)
    names = server.kubectl("get", "wd", "c", "-o=jsonpath={.spec.ports[*].name}")
    assert names == "one two"


def test_old_versions_show_the_same_objects(server: Orchestrator) -> None:
    server.kubectl("create", "-f", "-", given=widget("d"))
    shown = server.kubectl("get", "widgets.v1beta1.example.com", "d", "-o=jsonpath={.apiVersion}")
    assert shown == "example.com/v1beta1"


def test_a_deleted_definition_takes_its_objects(server: Orchestrator) -> None:
    text = WIDGETS.replace("widget", "wheel").replace("Widget", "Wheel").replace("[wd]", "[wh]")
    # Other tests list the group and the category of widgets.
    text = text.replace("example.com", "example.net").replace("[tools]", "[vehicles]")
    define(server, text, "wheels.example.net")
    wheel = widget("a").replace("Widget", "Wheel").replace("example.com", "example.net")
    server.kubectl("create", "namespace", "road")
    server.kubectl("create", "-n", "road", "-f", "-", given=wheel)
    server.kubectl("create", "-f", "-", given=wheel)
    server.kubectl("delete", "namespace", "road", "--timeout=30s")
    server.kubectl("delete", "crd", "wheels.example.net", "--timeout=30s")
    assert "could not find the requested resource" in server.kubectl("get", "wheels", is_ok=False)
    define(server, text, "wheels.example.net")
    assert server.kubectl("get", "wheels", "-A", "-o", "name") == ""


def test_an_update_needs_the_version_that_it_replaces(server: Orchestrator) -> None:
    """Without one it overwrote the changes of others."""
    item = json.dumps(
        {"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "put"}}
    )
    server.kubectl("create", "-f-", given=item)
    path = "/apis/example.com/v1/namespaces/default/widgets/put"
    rejection = server.kubectl("replace", "--raw", path, "-f-", given=item, is_ok=False)
    assert "must be specified for an update" in rejection
    server.kubectl("delete", "widget", "put")


def test_a_budget_counts_the_replicas_of_a_custom_controller(server: Orchestrator) -> None:
    """It expected no pods, so none of them could ever be evicted."""
    about = {"apiVersion": "example.com/v1", "kind": "Widget"}
    widget = json.dumps({**about, "metadata": {"name": "owner"}, "spec": {"replicas": 3}})
    uid = server.kubectl("create", "-f-", "-ojsonpath={.metadata.uid}", given=widget)
    owner = {**about, "name": "owner", "uid": uid, "controller": True}
    owned = json.dumps({"metadata": {"ownerReferences": [owner]}})
    server.kubectl("run", "owned", "--image=any", f"--overrides={owned}")
    server.kubectl("create", "pdb", "owned", "--selector=run=owned", "--max-unavailable=1")
    server.kubectl("wait", "pdb/owned", "--for=jsonpath={.status.expectedPods}=3")
    server.kubectl("delete", "widget", "owner")


def test_a_spec_can_have_any_type(server: Orchestrator) -> None:
    """One such object broke all watches and selections of its kind."""
    schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    names = {"plural": "odds", "kind": "Odd"}
    definition = {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "odds.example.org"},
        "spec": {"group": "example.org", "scope": "Cluster", "names": names, "versions": [version]},
    }
    define(server, json.dumps(definition), "odds.example.org")
    items = [
        {"apiVersion": "example.org/v1", "kind": "Odd", "metadata": {"name": name}, "spec": spec}
        for name, spec in (("a", None), ("b", [1]), ("c", {"nodeName": 1}))
    ]
    server.kubectl("create", "-f-", given="\n".join(map(json.dumps, items)))
    assert len(server.kubectl("get", "odds", "-l=!other", "-oname").split()) == len(items)


def test_a_definition_changes_its_kind_until_it_is_established(server: Orchestrator) -> None:
    """One whose kind was taken could only be deleted."""

    def apply(plural: str, kind: str, *, is_ok: bool = True) -> str:
        schema = {"openAPIV3Schema": {"type": "object"}}
        names = {"plural": plural, "singular": plural[:-1], "kind": kind, "listKind": f"{kind}List"}
        definition = {
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": f"{plural}.renamed.example.com"},
            "spec": {
                "group": "renamed.example.com",
                "names": names,
                "scope": "Cluster",
                "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
            },
        }
        return server.kubectl(
            "apply", "--server-side", "-f-", given=json.dumps(definition), is_ok=is_ok
        )

    apply("bolts", "Bolt")
    wait_until_established(server.kubectl, "bolts.renamed.example.com")
    apply("nuts", "Bolt")
    apply("nuts", "Nut")
    wait_until_established(server.kubectl, "nuts.renamed.example.com")
    assert "field is immutable" in apply("nuts", "Screw", is_ok=False)
