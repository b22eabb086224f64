"""Token requests, evictions and bindings go through admission."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.api_servers import OwnApi, Request
from tests.support.store.backends import embedded

from decube.access.users import User

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kube.metadata import Object

DEFAULT = "/api/v1/namespaces/default"
TOKEN = f"{DEFAULT}/serviceaccounts/default/token"
POD = {"containers": [{"name": "a", "image": "a"}]}


@pytest.fixture
async def api() -> AsyncIterator[OwnApi]:
    async with embedded() as store:
        api = OwnApi(store, with_admission=True)
        await api.start()
        await create(api, f"{DEFAULT}/serviceaccounts", "default")
        yield api


async def create(api: OwnApi, path: str, name: str = "a", **fields: object) -> Object:
    response = await api.send(Request("POST", path, {"metadata": {"name": name}, **fields}))
    assert response.status == 201, response.item
    return response.item


async def add_policy(
    api: OwnApi, phase: str, resource: str, spec: Object, **binding: object
) -> None:
    path = f"/apis/admissionregistration.k8s.io/v1/{phase}admission"
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"]}
    constraints = {"resourceRules": [{**rule, "resources": [resource]}]}
    await create(api, f"{path}policies", spec={"matchConstraints": constraints, **spec})
    await create(api, f"{path}policybindings", spec={"policyName": "a", **binding})


async def add_mutation(api: OwnApi, resource: str, path: str, value: object) -> None:
    expression = f"[JSONPatch{{op: 'add', path: '{path}', value: {value}}}]"
    mutation = {"patchType": "JSONPatch", "jsonPatch": {"expression": expression}}
    await add_policy(
        api, "mutating", resource, {"mutations": [mutation], "reinvocationPolicy": "Never"}
    )


async def test_a_policy_cannot_add_what_the_node_may_not_set(api: OwnApi) -> None:
    """NodeRestriction was not reinvoked, so a mirror pod could get a reference to a ConfigMap."""
    await add_mutation(api, "nodes", "/metadata/labels", {"node-role.kubernetes.io/worker": "a"})
    api.guard.user = User(name="system:node:a", groups=("system:nodes",), method="certificate")
    denied = await api.send(Request("POST", "/api/v1/nodes", {"metadata": {"name": "a"}}))
    assert denied.status == 403
    assert "node-role.kubernetes.io/worker" in denied.item["message"]


async def test_policies_limit_the_lifetime_of_tokens(api: OwnApi) -> None:
    """Token requests skipped admission."""
    resource, long = "serviceaccounts/token", {"expirationSeconds": 7200}
    spec = {"validations": [{"expression": "object.spec.expirationSeconds <= 3600"}]}
    await add_policy(api, "validating", resource, spec, validationActions=["Deny"])
    await create(api, TOKEN, "default", spec={})
    assert (await api.send(Request("POST", TOKEN, {"spec": long}))).status == 422
    await add_mutation(api, resource, "/spec/expirationSeconds", 600)
    issued = await create(api, TOKEN, "default", spec=long)
    assert issued["status"]["expirationTimestamp"] == "2026-01-01T00:10:00Z"


async def test_a_binding_is_mutated(api: OwnApi) -> None:
    await add_mutation(api, "pods/binding", "/metadata/annotations", {"rack": "7"})
    await create(api, f"{DEFAULT}/pods", spec=POD)
    await create(api, f"{DEFAULT}/pods/a/binding", target={"name": "one"})
    pod = await api.send(Request("GET", f"{DEFAULT}/pods/a"))
    assert pod.item["metadata"]["annotations"] == {"rack": "7"}


async def test_an_eviction_is_mutated(api: OwnApi) -> None:
    await add_mutation(api, "pods/eviction", "/deleteOptions", {"gracePeriodSeconds": 7})
    await create(api, f"{DEFAULT}/pods", spec={**POD, "nodeName": "one"})
    await create(api, f"{DEFAULT}/pods/a/eviction")
    pod = await api.send(Request("GET", f"{DEFAULT}/pods/a"))
    assert pod.item["metadata"]["deletionGracePeriodSeconds"] == 7


async def test_a_node_gets_only_the_tokens_that_its_pods_use(api: OwnApi) -> None:
    """It could choose any audience."""
    for name in ("inline", "claimed", "unused"):
        await create(
            api,
            "/apis/storage.k8s.io/v1/csidrivers",
            name,
            spec={"tokenRequests": [{"audience": name}]},
        )
    modes, size = {"accessModes": ["ReadWriteOnce"]}, {"storage": "1Gi"}
    volume = {**modes, "capacity": size, "csi": {"driver": "claimed", "volumeHandle": "a"}}
    await create(api, "/api/v1/persistentvolumes", spec=volume)
    claim = {**modes, "resources": {"requests": size}, "volumeName": "a"}
    await create(api, f"{DEFAULT}/persistentvolumeclaims", spec=claim)
    token = {"serviceAccountToken": {"audience": "vault", "path": "token"}}
    volumes = [
        {"name": "a", "projected": {"sources": [token]}},
        {"name": "b", "csi": {"driver": "inline"}},
        {"name": "c", "persistentVolumeClaim": {"claimName": "a"}},
    ]
    for name, node, has_token in (("a", "one", True), ("b", "one", False), ("c", "two", True)):
        spec = {"nodeName": node, "volumes": volumes, "automountServiceAccountToken": has_token}
        await create(api, f"{DEFAULT}/pods", name, spec=POD | spec)
    api.guard.user = User(name="system:node:one", groups=("system:nodes",), method="certificate")

    async def status(pod: str, *audiences: str) -> int:
        reference = {"apiVersion": "v1", "kind": "Pod", "name": pod} if pod else None
        spec = {"audiences": audiences, "boundObjectRef": reference}
        return (await api.send(Request("POST", TOKEN, {"spec": spec}))).status

    for allowed in (["a"], ["a", "vault"], ["a", "inline"], ["a", "claimed"]):
        assert await status(*allowed) == 201, allowed
    for denied in (["a", "unused"], ["a", "vault", "unused"], ["b"], ["c"], [""]):
        assert await status(*denied) == 403, denied


@pytest.mark.parametrize("path", ["pods/a/binding", "bindings", "pods/a/eviction"])
async def test_a_body_with_wrong_types_is_rejected(api: OwnApi, path: str) -> None:
    """A Binding stored a number among the pod's annotations, where clients cannot decode it."""
    await create(api, f"{DEFAULT}/pods", spec=POD)
    body = {"metadata": {"name": "a", "annotations": {"rack": 7}}, "target": {"name": "one"}}
    assert (await api.send(Request("POST", f"{DEFAULT}/{path}", body))).status == 400


async def test_a_binding_whose_metadata_is_no_object_is_rejected(api: OwnApi) -> None:
    """The legacy resource responded with a 500."""
    body = {"metadata": "a", "target": {"name": "one"}}
    assert (await api.send(Request("POST", f"{DEFAULT}/bindings", body))).status == 400


async def test_a_mutation_cannot_change_the_kind_of_a_token_request(api: OwnApi) -> None:
    """The result was decoded as a ServiceAccount, and the request failed with a 500."""
    await add_mutation(api, "serviceaccounts/token", "/kind", "'ServiceAccount'")
    assert (await create(api, TOKEN, "default", spec={}))["kind"] == "TokenRequest"


async def test_the_response_has_the_mutated_metadata_of_a_token_request(api: OwnApi) -> None:
    """It had the metadata from before admission."""
    await add_mutation(api, "serviceaccounts/token", "/metadata/labels", {"a": "b"})
    assert (await create(api, TOKEN, "default", spec={}))["metadata"]["labels"] == {"a": "b"}


async def test_a_mutation_cannot_name_another_service_account(api: OwnApi) -> None:
    await add_mutation(api, "serviceaccounts/token", "/metadata/name", "'other'")
    assert (await api.send(Request("POST", TOKEN, {"spec": {}}))).status == 422
