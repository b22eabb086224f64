"""Webhooks see the same requests as with a real kube-apiserver, and have the same effect."""

from __future__ import annotations

import json
from itertools import count
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.access.certificates import TestCa
from tests.support.orchestrator.api_servers import JsonResponse, OwnApi, RealApiServer, Request
from tests.support.orchestrator.scenarios import MERGE
from tests.support.orchestrator.webhook_server import WebhookServer, patch
from tests.support.store.backends import embedded
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

    from decube.kube.metadata import Object

ADMISSION = "/apis/admissionregistration.k8s.io/v1"
CORE = "/api/v1/namespaces/default"
MAPS, PODS, SERVICES = f"{CORE}/configmaps", f"{CORE}/pods", f"{CORE}/services"
RULES = [
    {"apiGroups": [group], "apiVersions": [version], "operations": ["*"], "resources": resources}
    for group, version, resources in (
        ("", "v1", ["configmaps", "pods/*", "services"]),
        ("autoscaling", "v2", ["horizontalpodautoscalers"]),
    )
]
POD_SPEC = {"nodeName": "node", "containers": [{"name": "main", "image": "nginx"}]}
_NUMBERS = count()


def respond(request: Object) -> Object:
    """Return the response that the object has in an annotation."""
    annotations = (request["object"] or {}).get("metadata", {}).get("annotations", {})
    return dict(json.loads(annotations.get("response", "{}")))


def new_metadata(response: object = None) -> Object:
    name = f"admitted-{next(_NUMBERS)}"
    return {"name": name, "annotations": {"response": json.dumps(response or {})}}


@pytest.fixture(scope="module")
def webhooks(tmp_path_factory: pytest.TempPathFactory) -> Iterator[WebhookServer]:
    with WebhookServer(TestCa(tmp_path_factory.mktemp("authority"))) as server:
        yield server


@pytest.fixture(scope="module")
def configurations(webhooks: WebhookServer) -> list[Request]:
    hooks = {
        "mutating": webhooks.hook("/mutate", respond, rules=RULES, failurePolicy="Ignore"),
        "validating": webhooks.hook("/validate", lambda _: {}, rules=RULES),
    }
    selector = {"matchExpressions": [{"key": "provider", "operator": "DoesNotExist"}]}
    return [
        Request(
            "POST",
            f"{ADMISSION}/{kind}webhookconfigurations",
            {"metadata": {"name": "all"}, "webhooks": [{**hook, "objectSelector": selector}]},
        )
        for kind, hook in hooks.items()
    ]


@pytest.fixture(scope="module")
def hooked_server(
    tmp_path_factory: pytest.TempPathFactory, webhooks: WebhookServer, configurations: list[Request]
) -> Iterator[RealApiServer]:
    """Yield a real server without a watch cache, whose stale objects would repeat reviews."""
    with RealApiServer(tmp_path_factory.mktemp("kube-apiserver"), "--watch-cache=false") as server:
        server.ensure_started()
        for request in configurations:
            assert server.send(request).status == 201

        def calls_both() -> bool:
            server.send(Request("POST", MAPS, {"metadata": new_metadata()}))
            return len({path for path, _ in webhooks.received}) == 2

        wait_until(calls_both, "the real server calls the webhooks")
        yield server


class Servers:
    """Sends requests to the real server and to DeCube."""

    def __init__(self, real: RealApiServer, own: OwnApi, webhooks: WebhookServer) -> None:
        self._real, self._own, self._received = real, own, webhooks.received
        self.reviews: list[list[Object]] = []
        """For each server, what its webhooks got for the last request: the mutating one first."""

    async def send(self, *parts: Any) -> list[JsonResponse]:  # noqa: ANN401 - of a `Request`
        self._received.clear()
        expected, real_count = self._real.send(Request(*parts)), len(self._received)
        found = await self._own.send(Request(*parts))
        assert found.status == expected.status, (expected, found)
        reviews = [review for _, review in self._received]
        self.reviews = [reviews[:real_count], reviews[real_count:]]
        return [expected, found]

    def assert_reviews_alike(self, *path: str) -> None:
        """Compare one field of all reviews."""
        expected, found = self.reviews
        for name in path:
            expected, found = ([value.get(name) for value in side] for side in (expected, found))
        assert expected
        assert found == expected


@pytest.fixture
async def servers(
    hooked_server: RealApiServer, webhooks: WebhookServer, configurations: list[Request]
) -> AsyncIterator[Servers]:
    async with embedded() as store:
        own = OwnApi(store, with_admission=True)
        await own.start()
        await own.send(
            Request("POST", f"{CORE}/serviceaccounts", {"metadata": {"name": "default"}})
        )
        for request in configurations:
            assert (await own.send(request)).status == 201
        yield Servers(hooked_server, own, webhooks)


async def test_an_updated_object_has_its_resource_version(servers: Servers) -> None:
    """It had none, so it looked new, and a policy that read the field failed."""
    metadata = new_metadata()
    created = await servers.send("POST", MAPS, {"metadata": metadata})
    await servers.send("PATCH", f"{MAPS}/{metadata['name']}", {"data": {"a": "b"}}, MERGE)
    for response, reviews in zip(created, servers.reviews, strict=True):
        versions = [review["object"]["metadata"].get("resourceVersion") for review in reviews]
        assert versions == [response.item["metadata"]["resourceVersion"]] * 2


async def test_a_service_is_validated_with_its_addresses_and_ports(servers: Servers) -> None:
    """They were allocated afterwards, so a policy on `nodePort` failed or was bypassed."""
    metadata, spec = new_metadata(), {"type": "NodePort", "ports": [{"name": "a", "port": 80}]}
    more = {"spec": {"ports": [*spec["ports"], {"name": "b", "port": 81}]}}
    for request in (
        ("POST", SERVICES, {"metadata": metadata, "spec": spec}),
        ("PATCH", f"{SERVICES}/{metadata['name']}", more, MERGE),
    ):
        responses = await servers.send(*request)
        for response, reviews in zip(responses, servers.reviews, strict=True):
            assert reviews[-1]["object"]["spec"] == response.item["spec"]


async def test_an_eviction_is_the_only_review_of_its_pod(servers: Servers) -> None:
    """Webhooks also got the write of its condition, and could block a drain by denying that."""
    metadata = new_metadata()
    await servers.send("POST", PODS, {"metadata": metadata, "spec": POD_SPEC})
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata}
    await servers.send("POST", f"{PODS}/{metadata['name']}/eviction", eviction)
    servers.assert_reviews_alike("subResource")


async def test_options_are_those_of_the_client_and_the_grace_period(servers: Servers) -> None:
    """A policy against forced deletions failed on all others, which had no grace period."""
    metadata = new_metadata()
    path = f"{PODS}/{metadata['name']}"
    for request in (
        ("POST", f"{PODS}?fieldValidation=Strict", {"metadata": metadata, "spec": POD_SPEC}),
        (
            "PATCH",
            f"{path}?fieldManager=me&dryRun=All",
            {"metadata": {"labels": {"a": "b"}}},
            MERGE,
        ),
        ("DELETE", f"{path}?dryRun=All&fieldManager=me"),
        ("DELETE", f"{path}?gracePeriodSeconds=5"),
    ):
        await servers.send(*request)
        servers.assert_reviews_alike("options")


@pytest.mark.parametrize(
    "response",
    [
        {"allowed": None},
        {"allowed": False, "warnings": [None]},
        {"allowed": False, "status": {"code": "403"}},
        {"allowed": False, "status": {"details": [1]}},
        {"allowed": False, "status": {"code": 409, "details": {"reason": "a", "name": "b"}}},
        {"patch": "Mw==", "patchType": "JSONPatch"},
        {"patch": "WzNd", "patchType": "JSONPatch"},
    ],
    ids=json.dumps,
)
async def test_a_malformed_response_is_ignored_or_denies_alike(
    servers: Servers, response: Object
) -> None:
    """Some crashed the request despite `failurePolicy: Ignore`, and some denials were ignored."""
    expected, found = await servers.send("POST", MAPS, {"metadata": new_metadata(response)})
    assert found.status == 201 or found == expected


async def test_a_patch_must_leave_an_object(servers: Servers) -> None:
    """The request crashed, with an error that did not name the webhook."""
    response = patch({"op": "replace", "path": "", "value": []})
    _, found = await servers.send("POST", MAPS, {"metadata": new_metadata(response)})
    assert "mutate.example.com" in found.item["message"]


async def test_an_autoscaler_is_converted_to_the_version_of_the_rule(servers: Servers) -> None:
    """It got only the other `apiVersion`, so `kubectl autoscale` bypassed rules on its metrics."""
    path = "/apis/autoscaling/{}/namespaces/default/horizontalpodautoscalers"
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    spec = {"maxReplicas": 3, "scaleTargetRef": target}
    field = "/spec/metrics/0/resource/target/averageUtilization"
    metadata = new_metadata(patch({"op": "replace", "path": field, "value": 60}))
    sent = {"metadata": metadata, "spec": {**spec, "targetCPUUtilizationPercentage": 50}}
    expected, found = await servers.send("POST", path.format("v1"), sent)
    servers.assert_reviews_alike("object", "spec")
    assert found.item["spec"] == expected.item["spec"]

    memory = {"name": "memory", "target": {"type": "Utilization", "averageUtilization": 70}}
    metrics = [{"type": "Resource", "resource": memory}]
    metadata = new_metadata(patch({"op": "add", "path": "/spec/minReplicas", "value": 2}))
    sent = {"metadata": metadata, "spec": {**spec, "metrics": metrics}}
    await servers.send("POST", path.format("v2"), sent)
    path += f"/{metadata['name']}"
    await servers.send("PATCH", path.format("v1"), {"spec": {"maxReplicas": 4}}, MERGE)
    servers.assert_reviews_alike("object", "spec")
    servers.assert_reviews_alike("oldObject", "spec")
    expected, found = await servers.send("GET", path.format("v2"))
    assert found.item["spec"] == expected.item["spec"]


@pytest.mark.parametrize(
    "spec",
    [
        {
            "paramKind": {"apiVersion": "a.b/v1", "kind": "No"},
            "validations": [{"expression": "true"}],
        },
        {"auditAnnotations": [{"key": "a", "valueExpression": "string(object.missing)"}]},
    ],
)
async def test_a_broken_policy_denies_whatever_its_binding_says(
    hooked_server: RealApiServer, servers: Servers, spec: Object
) -> None:
    """These requests were accepted despite `failurePolicy: Fail`."""
    metadata = new_metadata()
    rule = {**RULES[0], "resources": ["secrets"], "resourceNames": [metadata["name"]]}
    policy = {**spec, "matchConstraints": {"resourceRules": [rule]}}
    binding = {"policyName": metadata["name"], "validationActions": ["Warn"]}
    for ending, sent in (("ies", policy), ("ybindings", binding)):
        path = f"{ADMISSION}/validatingadmissionpolic{ending}"
        await servers.send("POST", path, {"metadata": metadata, "spec": sent})
    request = Request("POST", f"{CORE}/secrets?dryRun=All", {"metadata": metadata})
    wait_until(lambda: hooked_server.send(request).status == 422, "the real server has the policy")
    await servers.send(*request)


async def test_a_missing_namespace_is_reported_before_any_review(servers: Servers) -> None:
    """Webhooks were called, and their denials or field errors hid the missing namespace."""
    for name in ("valid", "Invalid"):
        await servers.send(
            "POST", "/api/v1/namespaces/none/configmaps", {"metadata": {"name": name}}
        )
        assert servers.reviews == [[], []]


async def test_a_service_is_reviewed_once_after_its_namespace_has_changed(servers: Servers) -> None:
    """The retry of the transaction called the validating webhook again."""
    await servers.send("PATCH", CORE, {"metadata": {"labels": {"changed": "a"}}}, MERGE)
    spec = {"ports": [{"port": 80}]}
    await servers.send("POST", SERVICES, {"metadata": new_metadata(), "spec": spec})
    servers.assert_reviews_alike("operation")
