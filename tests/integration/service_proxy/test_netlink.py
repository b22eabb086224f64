"""The kernel gets the same rules directly as through `nft`."""

from __future__ import annotations

import asyncio
import json
import subprocess
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.network.loopback_only import LoopbackOnly
from tests.support.orchestrator.services import changes, endpoint, node, service, slice_of
from tests.support.tools import require

from decube.agent.service_proxy.change_set import NftablesChangeSet
from decube.agent.service_proxy.desired_state import DesiredProxyState
from decube.agent.service_proxy.frontends import ServiceFrontend
from decube.agent.service_proxy.netlink import (
    can_commit_nftables_changes_by_netlink,
    encode_nftables_batch,
    send_netlink_batch,
)
from decube.agent.service_proxy.nftables import NftablesProxier
from decube.agent.service_proxy.table import INITIAL_CHAINS
from decube.kit.errors import Unavailable
from decube.kit.net.ip_families import IPV4

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture
def machine() -> Iterator[LoopbackOnly]:
    require("nft")
    made = LoopbackOnly()
    yield made
    made.close()


def elements() -> dict[str, list[str]]:
    """Return the elements of all sets, which the kernel has in any order."""
    command = ["nft", "--json", "list", "table", "ip", "decube_services"]
    done = subprocess.run(command, check=True, capture_output=True)
    found: dict[str, list[str]] = {}
    for entry in json.loads(done.stdout)["nftables"]:
        for kind in ("map", "set"):
            if kind in entry:
                found[entry[kind]["name"]] = sorted(map(json.dumps, entry[kind].get("elem", ())))
    return found


def desired() -> DesiredProxyState:
    """Return Services of all kinds, and pods on the own node."""
    found = DesiredProxyState("node-1")
    found.update_node(changes(node("node-1", "192.0.2.1", "10.244.1.0/24")))
    ports: list[dict[str, Any]] = [{"port": 80, "protocol": "TCP", "nodePort": 30080}]
    found.update_services(
        changes(
            service("first", "10.96.1.1"),
            service("second", "10.96.1.2", sessionAffinity="ClientIP"),
            service(
                "third", "10.96.1.3", type="NodePort", ports=ports, externalTrafficPolicy="Local"
            ),
            service("empty", "10.96.1.4", ports=[{"port": 53, "protocol": "UDP"}]),
        )
    )
    pods = [endpoint(f"10.244.{number}.7", f"node-{number}") for number in (1, 2)]
    found.update_endpoint_slices(
        changes(*(slice_of(name, *pods) for name in ("first", "second", "third")))
    )
    return found


def test_netlink_and_nft_create_the_same_elements(machine: LoopbackOnly) -> None:
    """The second table replaces the first entry, which only `nft` does."""
    with machine.entered():
        rules, services = NftablesProxier(), desired()
        asyncio.run(rules.sync(services))
        directly = elements()
        assert len(directly["services"]) == 5
        assert len(directly["endpoints"]) == 9
        assert len(directly["endpoint_ids"]) == 2
        assert len(directly["local_endpoints"]) == 1
        rules.is_synced = False
        asyncio.run(rules.sync(services))
        assert elements() == directly


def test_a_rejected_change_changes_nothing(machine: LoopbackOnly) -> None:
    with machine.entered():
        asyncio.run(NftablesProxier().sync(desired()))
        before = elements()
        parts = [NftablesChangeSet(IPV4, set(INITIAL_CHAINS)) for _ in range(2)]
        parts[0].update_service_frontend(
            "10.96.5.5 . 6 . 80", None, ServiceFrontend(("10.244.1.2 . 80",))
        )
        parts[1].update_service_frontend(
            "10.96.5.6 . 6 . 80", ServiceFrontend(("10.244.1.2 . 80",)), None
        )
        assert all(map(can_commit_nftables_changes_by_netlink, parts))
        with pytest.raises(Unavailable, match="No such file"):
            send_netlink_batch(encode_nftables_batch(parts))
        assert elements() == before
