"""A cluster keeps the networks and the domain of its first start."""

from __future__ import annotations

import asyncio
import json

import pytest
from tests.support.store.backends import embedded

from decube.kit.errors import Invalid
from decube.kube.kinds import NODES, SERVICES
from decube.model.cluster_networks import DEFAULT_NETWORKS, ClusterNetworks
from decube.model.free_networks import choose_free_networks
from decube.model.reserved_keys import NAMESPACES_PREFIX
from decube.registry.networks import (
    NETWORKS_KEY,
    load_or_initialize_cluster_networks,
    read_cluster_networks,
)
from decube.store.types import Put, Txn

PODS = {"pod_network": "10.42.0.0/16"}


async def test_empty_settings_adopt_the_record_and_others_are_rejected() -> None:
    async with embedded() as store:
        first = await load_or_initialize_cluster_networks(store, PODS)
        assert first == ClusterNetworks(pod_network="10.42.0.0/16")
        assert await load_or_initialize_cluster_networks(store, {}) == first
        with pytest.raises(Invalid, match=r"domain is a\.b, but .* created with cluster\.local"):
            await load_or_initialize_cluster_networks(store, {**PODS, "cluster_domain": "a.b"})
        assert await read_cluster_networks(store) == first


async def test_a_cluster_from_before_the_settings_has_the_defaults() -> None:
    async with embedded() as store:
        await store.txn(Txn(success=(Put(NAMESPACES_PREFIX + b"default", b"{}"),)))
        assert await load_or_initialize_cluster_networks(store, {}) == DEFAULT_NETWORKS
        with pytest.raises(Invalid, match=r"created with 10\.240\.0\.0/12"):
            await load_or_initialize_cluster_networks(store, PODS)


async def test_of_two_first_servers_only_one_starts() -> None:
    async with embedded() as store:
        starts = [load_or_initialize_cluster_networks(store, {"cluster_domain": n}) for n in "ab"]
        results = await asyncio.gather(*starts, return_exceptions=True)
        assert {type(result) for result in results} == {ClusterNetworks, Invalid}


async def test_a_standby_and_an_overlap_with_a_default_record_nothing() -> None:
    async with embedded() as store:
        await load_or_initialize_cluster_networks(store, PODS, is_standby=True)
        with pytest.raises(Invalid, match=r"overlaps orchestrator\.service_network, 10\.96"):
            await load_or_initialize_cluster_networks(store, {"pod_network": "10.100.0.0/16"})
        assert await read_cluster_networks(store) is None


async def test_a_damaged_record_is_not_taken_for_the_defaults() -> None:
    async with embedded() as store:
        node = Put(b"/decube/kubernetes/core/nodes/a", b'{"spec": {"podCIDR": "10.42.1.0/24"}}')
        await store.txn(Txn(success=(Put(NETWORKS_KEY, b'{"pod_network": 1}'), node)))
        with pytest.raises(Invalid, match=r"is damaged.* 10\.42\.1\.0/24 is in use"):
            await load_or_initialize_cluster_networks(store, {})
        assert await load_or_initialize_cluster_networks(store, PODS) == ClusterNetworks(**PODS)
        assert await read_cluster_networks(store) == ClusterNetworks(**PODS)


@pytest.mark.parametrize(
    ("configured", "local", "pods", "services"),
    [
        ({}, ["192.168.1.0/24", "fd00::/64"], "10.240.0.0/12", "10.96.0.0/12"),
        ({}, ["10.99.0.0/24"], "10.240.0.0/12", "10.112.0.0/12"),
        ({}, ["10.240.0.0/24", "10.210.0.0/16"], "10.176.0.0/12", "10.96.0.0/12"),
        ({}, ["10.0.0.0/8"], "172.28.0.0/16", "172.29.0.0/16"),
        ({}, ["10.0.0.0/8", "172.16.0.0/12", "198.18.0.0/15"], "10.240.0.0/12", "10.96.0.0/12"),
        ({"pod_network": "10.112.0.0/16"}, ["10.99.0.0/24"], "10.112.0.0/16", "10.80.0.0/12"),
        (PODS, ["10.42.0.0/24"], "10.42.0.0/16", "10.96.0.0/12"),
    ],
)
def test_only_an_empty_setting_avoids_the_networks_of_the_machine(
    configured: dict[str, str], local: list[str], pods: str, services: str
) -> None:
    assert choose_free_networks(configured, local) == ClusterNetworks(pods, services)


async def test_only_a_new_cluster_chooses_its_networks() -> None:
    async with embedded() as store:
        chosen = await load_or_initialize_cluster_networks(store, {}, ["10.99.0.0/24"])
        assert chosen.service_network == "10.112.0.0/12"
        assert await load_or_initialize_cluster_networks(store, {}, ["10.112.0.0/24"]) == chosen
    async with embedded() as store:
        await store.txn(Txn(success=(Put(NAMESPACES_PREFIX + b"default", b"{}"),)))
        kept = await load_or_initialize_cluster_networks(store, {}, ["10.99.0.0/24"])
        assert kept == DEFAULT_NETWORKS


async def test_a_damaged_record_of_chosen_networks_is_rebuilt_and_reported() -> None:
    """Such a cluster has no settings that could replace it. Conflicting ones were accepted."""
    async with embedded() as store:
        api = Put(SERVICES.key("default", "kubernetes"), b'{"spec": {"clusterIP": "10.112.0.1"}}')
        await store.txn(Txn(success=(Put(NETWORKS_KEY, b"{"), api)))
        with pytest.raises(Invalid, match="overlaps"):
            await load_or_initialize_cluster_networks(store, {"pod_network": "10.113.0.0/16"})
        reports: list[str] = []
        rebuilt = await load_or_initialize_cluster_networks(store, {}, report_repair=reports.append)
        assert rebuilt == ClusterNetworks(service_network="10.112.0.0/12")
        assert "is damaged" in reports[0]


@pytest.mark.parametrize(
    ("key", "spec"),
    [
        (NODES.key("", "a"), {"podCIDRs": ["10.240.1.0/24", "fd00:42:0:1::/64"]}),
        (SERVICES.key("shop", "web"), {"clusterIPs": ["fd00:43::7"]}),
    ],
)
async def test_a_rebuilt_record_keeps_the_second_family(key: bytes, spec: object) -> None:
    dual = ClusterNetworks("10.240.0.0/12,fd00:42::/56", "10.96.0.0/12,fd00:43::/112")
    rows = {
        key: spec,
        SERVICES.key("shop", "headless"): {"clusterIPs": ["None"]},
        SERVICES.key("shop", "old"): {"clusterIPs": ["10.96.0.7", "192.0.2.1"]},
    }
    puts = [Put(name, json.dumps({"spec": value}).encode()) for name, value in rows.items()]
    async with embedded() as store:
        await store.txn(Txn(success=(Put(NETWORKS_KEY, b"{"), *puts)))
        with pytest.raises(Invalid, match=r"fd00:4.* is in use"):
            await load_or_initialize_cluster_networks(store, {})
        assert await load_or_initialize_cluster_networks(store, dual._asdict()) == dual
