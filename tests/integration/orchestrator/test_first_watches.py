"""A client can watch a kind that nobody watched before, from what it has just read or written."""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import WAIT_S_MAX

from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.kube.kinds import CONFIG_MAPS, INGRESS_CLASSES, NETWORK_POLICIES

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

    from decube.client.kubernetes.resource import TypedResource


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("orchestrator")) as opened:
        opened.ensure_started()
        opened.kubectl("wait", "--for=create", "namespace/default", "--timeout=30s")
        yield opened


@pytest.fixture
async def api(server: Orchestrator) -> AsyncIterator[KubernetesClient]:
    opened = KubernetesClient(load_client_config(server.kubeconfig))
    yield opened
    opened.close()
    await asyncio.sleep(0.01)  # asyncio closes the sockets with the next steps of its loop


async def first_event(
    api: KubernetesClient, resource: TypedResource, version: str
) -> tuple[str, str]:
    async with asyncio.timeout(WAIT_S_MAX):
        async with aclosing(api.watch(resource, {}, version)) as watch:
            async for events in watch:
                for what, item in events:
                    if what != "BOOKMARK":
                        return what, item["metadata"]["name"]
    raise AssertionError("the watch ended")


async def write_others(api: KubernetesClient, name: str) -> None:
    item: dict[str, Any] = {"metadata": {"name": name}}
    await api.call("POST", CONFIG_MAPS.path("default"), item)


async def test_from_a_list(api: KubernetesClient) -> None:
    """The watch was rejected: "too old resource version"."""
    _, version = await api.list(NETWORK_POLICIES, {})
    await write_others(api, "after-the-list")
    policy = {"metadata": {"name": "a"}, "spec": {"podSelector": {}}}
    await api.call("POST", NETWORK_POLICIES.path("default"), policy)
    assert await first_event(api, NETWORK_POLICIES, version) == ("ADDED", "a")


async def test_from_a_new_object(api: KubernetesClient) -> None:
    item = {"metadata": {"name": "a"}, "spec": {"controller": "example.org/one"}}
    made = await api.call("POST", INGRESS_CLASSES.path(), item)
    await write_others(api, "after-the-object")
    await api.call("DELETE", INGRESS_CLASSES.path(name="a"))
    version = made["metadata"]["resourceVersion"]
    assert await first_event(api, INGRESS_CLASSES, version) == ("DELETED", "a")
