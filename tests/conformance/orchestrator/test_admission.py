"""Webhooks get the same reviews from the API as from a real kube-apiserver."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.access.certificates import TestCa
from tests.support.orchestrator.api_servers import OwnApi, RealApiServer, Request
from tests.support.orchestrator.webhook_server import WebhookServer, patch
from tests.support.store.backends import embedded
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
CONFIGURATIONS = "/apis/admissionregistration.k8s.io/v1/{}webhookconfigurations"
MERGE = "application/merge-patch+json"
SERVERS_OWN = ("uid", "resourceVersion", "creationTimestamp", "managedFields", "generation")
SPEC = {
    "replicas": 1,
    "selector": {"matchLabels": {"app": "web"}},
    "template": {
        "metadata": {"labels": {"app": "web"}},
        "spec": {"containers": [{"name": "web", "image": "nginx"}]},
    },
}
RULE = {
    "apiGroups": ["apps"],
    "apiVersions": ["v1"],
    "operations": ["*"],
    "resources": ["deployments", "deployments/*"],
}
STATUS = {"status": {"replicas": 1}}
REQUESTS = [
    Request("POST", DEPLOYMENTS, {"metadata": {"name": "web"}, "spec": SPEC}),
    Request("PATCH", f"{DEPLOYMENTS}/web/scale", {"spec": {"replicas": 3}}, MERGE),
    Request("PATCH", f"{DEPLOYMENTS}/web/status", STATUS, MERGE),
    Request("GET", f"{DEPLOYMENTS}/web"),
    Request("DELETE", f"{DEPLOYMENTS}/web"),
]
PROBE = Request("POST", f"{DEPLOYMENTS}?dryRun=All", {"metadata": {"name": "probe"}, "spec": SPEC})


@pytest.fixture(scope="module")
def webhooks(tmp_path_factory: pytest.TempPathFactory) -> Iterator[WebhookServer]:
    with WebhookServer(TestCa(tmp_path_factory.mktemp("authority"))) as server:
        yield server


@pytest.fixture(autouse=True)
def _remove_webhooks(real: RealApiServer, webhooks: WebhookServer) -> Iterator[None]:
    """Keep the webhooks from later tests of the real server."""
    yield
    for kind in ("mutating", "validating"):
        real.send(Request("DELETE", f"{CONFIGURATIONS.format(kind)}/all"))

    def is_forgotten() -> bool:
        webhooks.received.clear()
        return real.send(PROBE).status == 201 and not webhooks.received

    wait_until(is_forgotten, "the real server calls no webhook")


def compared(value: Any) -> Any:  # noqa: ANN401 - any JSON
    """Return a value without what always differs."""
    if isinstance(value, dict):
        return {name: compared(one) for name, one in value.items() if name not in SERVERS_OWN}
    return [compared(element) for element in value] if isinstance(value, list) else value


def send_and_await_cache(real: RealApiServer, request: Request) -> Any:  # noqa: ANN401 - a response
    """Send a request, and wait until the real server's watch cache has its result.

    Otherwise the next write first shows the stale object to webhooks, and is then repeated.
    """
    response = real.send(request)
    if request.method in ("POST", "PATCH"):
        version = response.item["metadata"]["resourceVersion"]
        cached = real.send(Request("GET", f"{DEPLOYMENTS}/web?resourceVersion={version}"))
        assert cached.status == 200
    return response


async def test_webhooks_get_the_object_of_a_subresource(
    real: RealApiServer, webhooks: WebhookServer
) -> None:
    """They got the whole object instead of its scale."""
    more = patch({"op": "replace", "path": "/spec/replicas", "value": 4})
    hooks = {
        "Mutating": webhooks.hook(
            "/change",
            lambda request: more if request.get("subResource") == "scale" else {},
            rules=[RULE],
        ),
        "Validating": webhooks.hook("/check", lambda _: {}, rules=[RULE]),
    }
    configurations = [
        Request(
            "POST",
            CONFIGURATIONS.format(kind.lower()),
            {"metadata": {"name": "all"}, "webhooks": [hook]},
        )
        for kind, hook in hooks.items()
    ]
    responses: list[Any] = []
    reviews: list[Any] = []
    async with embedded() as store:
        own = OwnApi(store, with_admission=True)
        await own.start()
        for request in configurations:
            assert real.send(request).status == 201
            assert (await own.send(request)).status == 201
        # The real server learns its configurations after a moment.
        while {path for path, _ in webhooks.received} != {"/change", "/check"}:
            real.send(PROBE)
        for send in (partial(send_and_await_cache, real), own.send):
            webhooks.received.clear()
            found = [send(request) for request in REQUESTS]
            responses.append([call if isinstance(call, tuple) else await call for call in found])
            reviews.append([(path, compared(one)) for path, one in webhooks.received])
    ignored = ("userInfo", "options")
    first, second = (
        [
            (path, {name: one for name, one in review.items() if name not in ignored})
            for path, review in found
        ]
        for found in reviews
    )
    for expected, review in zip(first, second, strict=True):
        assert review == expected
    assert [compared(response.item) for response in responses[0][1:4]] == [
        compared(response.item) for response in responses[1][1:4]
    ]
