"""`metrics.k8s.io` shows what nodes reported last."""

from __future__ import annotations

from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any

from tests.support.orchestrator.api_servers import OwnApi, Request
from tests.support.store.backends import embedded

from decube.kube.kinds import built_in_kind

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

METRICS = "/apis/metrics.k8s.io/v1beta1"
REPORTS = "/apis/metrics.decube.io/v1/nodereports"
TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"
MI = 2**20


def used(name: str, cpu: int, memory: int, **rest: object) -> dict[str, Any]:
    return {"name": name, "cpuNanoCores": cpu, "memoryBytes": memory, **rest}


def report(pod: str = "web") -> dict[str, Any]:
    containers = [used("a", 100_000_000, 64 * MI), used("b", 1_500_000, MI)]
    pods = [{"namespace": "default", "name": pod, "containers": containers}]
    return {"nodes": [used("one", 2_000_000_000, 1024 * MI, windowSeconds=10, pods=pods)]}


@asynccontextmanager
async def api_with_a_pod() -> AsyncIterator[OwnApi]:
    async with embedded() as store:
        api = OwnApi(store)
        await api.start()
        await api.send(Request("POST", "/api/v1/nodes", {"metadata": {"name": "one"}}))
        spec = {"nodeName": "one", "containers": [{"name": "a", "image": "a"}]}
        pod = {"metadata": {"name": "web", "labels": {"app": "web"}}, "spec": spec}
        created = await api.send(Request("POST", "/api/v1/namespaces/default/pods", pod))
        revision = int(created.item["metadata"]["resourceVersion"])
        for kind in ("Node", "Pod"):
            await api.watch_caches.for_kind(built_in_kind("v1", kind)).cache.wait_until(revision)  # type: ignore[arg-type]
        yield api


async def test_reports_are_shown() -> None:
    async with api_with_a_pod() as api:
        assert (await api.send(Request("GET", f"{METRICS}/nodes"))).item["items"] == []
        assert (await api.send(Request("POST", REPORTS, report()))).status == 201
        node = (await api.send(Request("GET", f"{METRICS}/nodes/one"))).item
        pods = (await api.send(Request("GET", f"{METRICS}/pods?labelSelector=app%3Dweb"))).item
        others = (await api.send(Request("GET", f"{METRICS}/pods?labelSelector=app%3Da"))).item
        rows = (await api.send(Request("GET", f"{METRICS}/pods", accept=TABLE))).item["rows"]
    assert node["usage"] == {"cpu": "2", "memory": "1Gi"}
    assert (node["kind"], node["window"]) == ("NodeMetrics", "10s")
    assert (pods["kind"], others["items"]) == ("PodMetricsList", [])
    assert pods["items"][0]["metadata"]["labels"] == {"app": "web"}
    assert pods["items"][0]["containers"] == [
        {"name": "a", "usage": {"cpu": "100m", "memory": "64Mi"}},
        {"name": "b", "usage": {"cpu": "1500u", "memory": "1Mi"}},
    ]
    assert [row["cells"] for row in rows] == [["web", "102m", "65Mi", "10s"]]


async def test_what_nobody_measured_is_not_found() -> None:
    async with api_with_a_pod() as api:
        await api.send(Request("POST", REPORTS, report("gone")))
        for path in ("nodes/two", "namespaces/default/pods/web", "namespaces/default/pods/gone"):
            found = await api.send(Request("GET", f"{METRICS}/{path}"))
            assert (found.status, found.item["reason"]) == (404, "NotFound")


async def test_a_wrong_report_says_what_is_wrong() -> None:
    async with api_with_a_pod() as api:
        wrong = {"nodes": [used("one", -1, 0, windowSeconds=10)]}
        found = await api.send(Request("POST", REPORTS, wrong))
    assert found.status == 400
    assert "$.nodes[0].cpuNanoCores" in found.item["message"]
