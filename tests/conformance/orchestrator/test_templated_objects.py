"""What Helm's templates and careless operators send has the effect of a real kube-apiserver."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.api_servers import OwnApi, RealApiServer, Request
from tests.support.orchestrator.comparison import ApiComparison
from tests.support.store.backends import embedded

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kube.metadata import Object

DEFAULT = "/api/v1/namespaces/default"
APPLY = "application/apply-patch+yaml"
MERGE = "application/merge-patch+json"
STRATEGIC = "application/strategic-merge-patch+json"
JSON_PATCH = "application/json-patch+json"
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
CONTAINER = {"name": "main", "image": "nginx"}


@pytest.fixture
async def comparison(real: RealApiServer) -> AsyncIterator[ApiComparison]:
    async with embedded() as store:
        own = OwnApi(store, with_admission=True)
        await own.start()
        yield ApiComparison(real, own)


def deployment(name: str, container: Object = CONTAINER, **pod: object) -> Object:
    labels = {"app": name}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container], **pod}}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}


@pytest.mark.parametrize(
    ("resource", "content", "status"),
    [
        ("secrets", {"data": {"password": None}}, 201),
        ("configmaps", {"binaryData": {"file": None}}, 201),
        ("podtemplates", {"containers": [CONTAINER | {"args": ["--name", None]}]}, 201),
        ("podtemplates", {"securityContext": {"supplementalGroups": [None]}}, 201),
        ("podtemplates", {"runtimeClassName": ""}, 422),
    ],
)
async def test_a_value_that_a_template_left_empty(
    comparison: ApiComparison, resource: str, content: Object, status: int
) -> None:
    """A `null` got 500 in `data` and 400 in a list. No pod can have an empty RuntimeClass."""
    if resource == "podtemplates":
        content = {"template": {"spec": {"containers": [CONTAINER], **content}}}
    body = {"metadata": {"name": "left-empty"}, **content}
    created = Request("POST", f"{DEFAULT}/{resource}?dryRun=All", body)
    assert (await comparison.compare("create", created)).status == status
    assert not comparison.differences


@pytest.mark.parametrize(("name", "namespace"), [("empty-namespace", ""), ("null-namespace", None)])
async def test_an_apply_with_an_empty_namespace_can_be_repeated(
    comparison: ApiComparison, name: str, namespace: str | None
) -> None:
    """The second one failed with `field is immutable`."""
    path = f"{DEFAULT}/configmaps/{name}?fieldManager=helm"
    for value in ("1", "2"):
        metadata = {"name": name, "namespace": namespace}
        body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"a": value}}
        await comparison.compare(value, Request("PATCH", path, body, APPLY))
    assert not comparison.differences


async def test_repeated_owner_references_are_dropped(comparison: ApiComparison) -> None:
    """An operator that appended its reference again was rejected for having two controllers."""
    owner = {"apiVersion": "v1", "kind": "Secret", "name": "a", "uid": "1", "controller": True}
    metadata = {"name": "owned-twice", "ownerReferences": [owner, owner]}
    maps, path = f"{DEFAULT}/configmaps", f"{DEFAULT}/configmaps/owned-twice"
    append = [{"op": "add", "path": "/metadata/ownerReferences/-", "value": owner}]
    similar = [owner, owner | {"controller": False}]
    for label, request in {
        "create": Request("POST", maps, {"metadata": metadata}),
        "update": Request("PUT", path, {"metadata": metadata}),
        "patch": Request("PATCH", path, append, JSON_PATCH),
        "not equal": Request("PUT", path, {"metadata": metadata | {"ownerReferences": similar}}),
    }.items():
        await comparison.compare(label, request)
    assert not comparison.differences


async def test_an_enum_keeps_its_null(comparison: ApiComparison) -> None:
    """kube-rs writes it for an optional enum. It became `{}`."""
    color = {"type": "string", "nullable": True, "enum": ["red", None]}
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"color": color}}}
    spec = {
        "group": "example.com",
        "scope": "Cluster",
        "names": {"plural": "paints", "kind": "Paint"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    body = {"metadata": {"name": "paints.example.com"}, "spec": spec}
    path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions?dryRun=All"
    assert (await comparison.compare("create", Request("POST", path, body))).status == 201
    assert not comparison.differences


async def test_a_whole_float_is_an_integer_in_applies_and_strategic_patches(
    comparison: ApiComparison,
) -> None:
    """Python writes 2.0 for a computed number, which was rejected."""
    path = f"{DEPLOYMENTS}/whole-floats"
    body = deployment("whole-floats", CONTAINER | {"ports": [{"containerPort": 80.0}]})
    for label, request in {
        "create": Request("PATCH", f"{path}?fieldManager=a", body, APPLY),
        "apply": Request("PATCH", f"{path}?fieldManager=b", body, APPLY),
        "patch": Request("PATCH", path, {"spec": {"replicas": 2.0}}, STRATEGIC),
        "scale": Request("PATCH", f"{path}/scale", {"spec": {"replicas": 3.0}}, STRATEGIC),
    }.items():
        assert (await comparison.compare(label, request)).status in (200, 201)
    assert not comparison.differences


async def test_nulls_in_patches_scales_and_deletions(comparison: ApiComparison) -> None:
    """A merge patch made a limit of 0 from a `null` in a list item. The others got 400."""
    path = f"{DEPLOYMENTS}/nulls"
    unlimited = CONTAINER | {"resources": {"limits": {"cpu": 1, "memory": None}}}
    scale = {"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": {"name": "nulls"}}
    await comparison.send(Request("POST", DEPLOYMENTS, deployment("nulls")))
    for label, request in {
        "list item": Request("PATCH", path, deployment("nulls", unlimited), MERGE),
        "no operations": Request("PATCH", path, b"null", JSON_PATCH),
        "replicas": Request("PUT", f"{path}/scale", scale | {"spec": {"replicas": None}}),
        "spec": Request("PUT", f"{path}/scale", scale | {"spec": None}),
        "no options": Request("DELETE", path, b"null"),
    }.items():
        assert (await comparison.compare(label, request)).status == 200
    assert not comparison.differences


async def test_writes_respond_with_metadata_if_asked(comparison: ApiComparison) -> None:
    """They ignored `Accept`, and responded with the whole object."""
    accept = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json"
    maps, path = f"{DEFAULT}/configmaps", f"{DEFAULT}/configmaps/only-metadata"
    body = {"metadata": {"name": "only-metadata"}, "data": {"a": "b"}}
    for label, request in {
        "create": Request("POST", maps, body),
        "update": Request("PUT", path, body),
        "patch": Request("PATCH", path, {"metadata": {"labels": {"a": "b"}}}, MERGE),
        "delete": Request("DELETE", f"{path}?dryRun=All"),
    }.items():
        await comparison.compare(label, request._replace(accept=accept))
    selected = f"{maps}?fieldSelector=metadata.name=only-metadata"
    as_list = accept.replace("Metadata", "MetadataList")
    await comparison.compare("delete collection", Request("DELETE", selected, accept=as_list))
    assert not comparison.differences


@pytest.mark.parametrize("name", ["", None])
async def test_an_apply_with_an_unnamed_pull_secret_can_be_repeated(
    comparison: ApiComparison, name: str | None
) -> None:
    """Each apply of an empty name added another item, which started a rollout."""
    body = deployment(f"unnamed-{name}-secret".lower(), imagePullSecrets=[{"name": name}])
    path = f"{DEPLOYMENTS}/{body['metadata']['name']}?fieldManager=helm"
    for label in ("create", "repeat"):
        response = await comparison.compare(label, Request("PATCH", path, body, APPLY))
        assert json.loads(response.content)["metadata"]["generation"] == 1
    assert name is None or not comparison.differences  # Kubernetes repeats the item for a null.
    patched = await comparison.own.send(Request("PATCH", path, body, STRATEGIC))  # There: 500
    assert patched.item["metadata"]["generation"] == 1


async def test_a_renamed_item_follows_the_items_of_other_clients(comparison: ApiComparison) -> None:
    """`kubectl apply` put a renamed variable before those of `kubectl set env`."""
    container = CONTAINER | {"env": [{"name": "OLD"}, {"name": "FOREIGN"}]}
    await comparison.send(Request("POST", DEPLOYMENTS, deployment("renamed-item", container)))
    change = CONTAINER | {
        "$setElementOrder/env": [{"name": "NEW"}],
        "env": [{"name": "NEW"}, {"name": "OLD", "$patch": "delete"}],
    }
    patch = deployment("renamed-item", change)
    request = Request("PATCH", f"{DEPLOYMENTS}/renamed-item", patch, STRATEGIC)
    assert (await comparison.compare("patch", request)).status == 200
    assert not comparison.differences


async def test_writes_respond_with_a_table_if_asked(comparison: ApiComparison) -> None:
    """They ignored `Accept`, and responded with the object."""
    accept = "application/json;as=Table;g=meta.k8s.io;v=v1,application/json"
    path, body = f"{DEPLOYMENTS}/as-table", deployment("as-table")
    comparison.mask = lambda table: [
        table["kind"],
        *(row["cells"][:3] for row in table.get("rows", ())),
    ]
    for label, request in {
        "create": Request("POST", DEPLOYMENTS, body),
        "update": Request("PUT", path, body),
        "scale": Request("PATCH", f"{path}/scale", {"spec": {"replicas": 2}}, MERGE),
        "dry run": Request("PATCH", f"{path}?dryRun=All", {"spec": {"replicas": 3}}, MERGE),
        "delete": Request("DELETE", path),
    }.items():
        await comparison.compare(label, request._replace(accept=accept))
    assert not comparison.differences
