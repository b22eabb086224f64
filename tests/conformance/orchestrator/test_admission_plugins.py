"""The built-in admission plugins accept and reject pods as in a real kube-apiserver."""

from __future__ import annotations

import json
from contextlib import closing
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.api_servers import OwnApi, RealApiServer, Request
from tests.support.orchestrator.comparison import ApiComparison
from tests.support.store.backends import embedded
from tests.support.waiting import wait_until

from decube.kube import kinds
from decube.store.types import Revision

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

NAMESPACES = "/api/v1/namespaces"
SPEC = {"containers": [{"name": "main", "image": "any"}]}


@pytest.fixture(scope="module")
def admitting_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealApiServer]:
    with RealApiServer(tmp_path_factory.mktemp("kube-apiserver"), disabled_plugins="") as server:
        server.ensure_started()
        yield server


@pytest.fixture
async def comparison(admitting_server: RealApiServer) -> AsyncIterator[ApiComparison]:
    async with embedded() as store:
        own = OwnApi(store, with_admission=True)
        await own.start()
        with closing(admitting_server.connection):
            yield ApiComparison(admitting_server, own)


def new_pod(namespace: str, **spec: object) -> Request:
    pod = {"metadata": {"generateName": "web-"}, "spec": SPEC | spec}
    return Request("POST", f"{NAMESPACES}/{namespace}/pods", pod)


async def test_a_pod_needs_its_namespace_before_its_account(comparison: ApiComparison) -> None:
    """After a wait, the error named the missing ServiceAccount instead of the namespace."""
    await comparison.compare("missing", new_pod("missing"))
    await comparison.send(Request("POST", NAMESPACES, {"metadata": {"name": "ending"}}))
    maps = f"{NAMESPACES}/ending/configmaps"
    await comparison.send(Request("POST", maps, {"metadata": {"name": "while-active"}}))
    _, deleted = await comparison.send(Request("DELETE", f"{NAMESPACES}/ending"))
    revision = Revision(int(json.loads(deleted.content)["metadata"]["resourceVersion"]))
    await comparison.own.watch_caches.for_kind(kinds.NAMESPACES).cache.wait_until(revision)
    pod = new_pod("ending")
    wait_until(lambda: "terminated" in comparison.real.send(pod).item["message"], "it is known")
    await comparison.compare("terminating", pod)
    assert not comparison.differences


@pytest.mark.parametrize(("memory", "code"), [("1048576", 201), ("1M", 403)])
async def test_an_overhead_is_compared_by_value(
    comparison: ApiComparison, memory: str, code: int
) -> None:
    """Another notation of the RuntimeClass's overhead was rejected."""
    metadata, overhead = {"name": "default"}, {"podFixed": {"memory": "1Mi"}}
    accounts = f"{NAMESPACES}/default/serviceaccounts"
    await comparison.send(Request("POST", accounts, {"metadata": metadata}))
    runtime_class = {"metadata": metadata, "handler": "any", "overhead": overhead}
    await comparison.send(Request("POST", "/apis/node.k8s.io/v1/runtimeclasses", runtime_class))
    pod = new_pod("default", runtimeClassName="default", overhead={"memory": memory})
    assert [response.status for response in await comparison.send(pod)] == [code, code]
