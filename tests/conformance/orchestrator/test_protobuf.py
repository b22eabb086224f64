"""A real kube-apiserver and DeCube read each other's protobuf, for examples of all kinds."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from tests.support.orchestrator.api_servers import Request
from tests.support.orchestrator.examples import WIDGETS, read_documents, read_examples

from decube.kube.kinds import CUSTOM_RESOURCE_DEFINITIONS
from decube.kube.schema.decoder import UnknownFieldCollector, normalize_json_as_go_struct
from decube.kube.schema.protobuf import MEDIA_TYPE, object_to_protobuf, protobuf_to_json
from decube.kube.schema.types import go_struct_name_of_kind

if TYPE_CHECKING:
    from tests.support.orchestrator.api_servers import RealApiServer

    from decube.kube.kinds import ResourceKind

NAMESPACE = "protobuf"
EXAMPLES = read_examples(
    *(f"examples/{name}.yaml" for name in ("common", "core", "groups", "extensions"))
)


def normalized(item: dict[str, Any]) -> dict[str, Any]:
    """Return an object without what differs between two dry runs."""
    struct = go_struct_name_of_kind(item["apiVersion"], item["kind"])
    item = normalize_json_as_go_struct(item, struct, UnknownFieldCollector())
    for claim in item.get("spec", {}).get("volumeClaimTemplates", ()):
        claim.update(apiVersion="", kind="")  # Protobuf has them only at the top.
    text = json.dumps(item, sort_keys=True)
    if uid := item["metadata"].get("uid"):
        text = text.replace(uid, "UID")
    return json.loads(text, object_hook=without_current_times)


def without_current_times(fields: dict[str, Any]) -> dict[str, Any]:
    times = ("creationTimestamp", "time", "lastTransitionTime", "timeAdded")
    allocated = ("clusterIP", "clusterIPs", "nodePort", "healthCheckNodePort")
    return {
        name: bool(value) if name in (*times, *allocated) else value
        for name, value in fields.items()
    }


def compare(real: RealApiServer, kind: ResourceKind, item: dict[str, Any]) -> bool:
    """Create an object in dry runs, with JSON and with protobuf. False if the server is too old."""
    path = f"{kind.path(NAMESPACE if kind.is_namespaced else '')}?dryRun=All"
    expected = real.exchange(Request("POST", path, item))
    if expected.status != 201:
        return False
    body = object_to_protobuf(json.dumps(item).encode())
    response = real.exchange(Request("POST", path, body, MEDIA_TYPE, accept=MEDIA_TYPE))
    found = json.loads(protobuf_to_json(response.content))
    assert normalized(found) == normalized(json.loads(expected.content))
    return True


def test_objects_in_protobuf_equal_those_in_json(real: RealApiServer) -> None:
    real.send(Request("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE}}))
    (definition,) = read_documents("examples/widgets.crd.yaml")
    assert compare(real, CUSTOM_RESOURCE_DEFINITIONS, definition)
    compared = {
        example.kind
        for example in EXAMPLES
        if example.kind is not WIDGETS and compare(real, example.kind, example.build(NAMESPACE))
    }
    assert len(compared) >= 50
