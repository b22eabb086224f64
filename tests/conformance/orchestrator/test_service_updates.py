"""An update of a Service keeps and releases the same node ports as in a real kube-apiserver."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.api_servers import JsonResponse, OwnApi, RealApiServer, Request
from tests.support.orchestrator.scenarios import MERGE
from tests.support.store.backends import embedded

if TYPE_CHECKING:
    from decube.kube.metadata import Object

SERVICES = "/api/v1/namespaces/default/services"
HTTP = {"name": "http", "port": 80, "nodePort": 30011}
HTTPS = {"name": "https", "port": 443, "nodePort": 30012}
WITHOUT_NODE_PORTS = [{**port, "nodePort": None} for port in (HTTP, HTTPS)]
SPEC = {
    "type": "LoadBalancer",
    "externalTrafficPolicy": "Local",
    "healthCheckNodePort": 30013,
    "ports": [HTTP, HTTPS],
}


def outcome(response: JsonResponse) -> Any:  # noqa: ANN401 - any JSON
    if response.status != 200:
        return response.item["details"]["causes"]
    spec = response.item["spec"]
    return [port.get("nodePort") for port in spec["ports"]], spec.get("healthCheckNodePort")


@pytest.mark.parametrize(
    "change",
    [
        {"type": "NodePort"},
        {"type": "ClusterIP", "ports": [HTTPS]},
        {"type": "ClusterIP", "ports": [HTTPS, HTTP, {"name": "new", "port": 81}]},
        {"type": "ClusterIP", "ports": [{**HTTP, "nodePort": 30014}]},
        {"allocateLoadBalancerNodePorts": False, "ports": WITHOUT_NODE_PORTS},
        {"allocateLoadBalancerNodePorts": False},
        {"healthCheckNodePort": 30014},
        {"healthCheckNodePort": None, "ports": WITHOUT_NODE_PORTS},
    ],
)
async def test_a_load_balancer_changes_alike(real: RealApiServer, change: Object) -> None:
    """Valid changes of the type were rejected, and node ports could not be released."""
    created = Request("POST", SERVICES, {"metadata": {"name": "changed"}, "spec": SPEC})
    patched = Request("PATCH", f"{SERVICES}/changed", {"spec": change}, MERGE)
    assert real.send(created).status == 201
    expected = real.send(patched)
    real.send(Request("DELETE", patched.path))
    async with embedded() as store:
        own = OwnApi(store)
        await own.start()
        await own.send(created)
        assert outcome(await own.send(patched)) == outcome(expected)
