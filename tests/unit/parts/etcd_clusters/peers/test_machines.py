"""The machines of a cluster, as their metadata describes them."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager
from typing import TYPE_CHECKING

import pytest
from tests.support.waiting import wait_until_asleep

from decube.kit.clock import ManualClock
from decube.kit.tasks import cancel_and_wait
from decube.parts.etcd_clusters.discovery.discovery import open_discovery
from decube.parts.etcd_clusters.discovery.settings import DiscoverySettings
from decube.parts.etcd_clusters.peers import machines as machines_module
from decube.parts.etcd_clusters.peers.gossip import Gossip, GossipOptions
from decube.parts.etcd_clusters.peers.machines import GossipView
from decube.parts.etcd_clusters.peers.metadata import MemberMetadata, encode_metadata

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

LOOPBACK = "127.0.0.1:0"
PATIENCE_S = 30.0


def metadata(name: str, size: int) -> MemberMetadata:
    return MemberMetadata(name=name, peer_url=f"http://{name}:2380", client_url=name, size=size)


async def test_the_size_stays_while_a_machine_is_away() -> None:
    """During growth by the files, the old machine removed new members when gossip failed."""
    options = GossipOptions(listen=LOOPBACK, advertise=LOOPBACK)
    old, new = metadata("m1", 1), metadata("m2", 3)
    async with AsyncExitStack() as stack, asyncio.timeout(PATIENCE_S):
        first = await Gossip.open(options, encode_metadata(old))
        stack.push_async_callback(first.close)
        second = await Gossip.open(options, encode_metadata(new))
        stack.push_async_callback(second.close)
        machines = GossipView(first, old)
        first.join([second.address])
        while machines.alive() != [new]:
            await machines.wait_for_change(PATIENCE_S)
        assert machines.desired_size(0) == 3
        await second.close()
        while machines.alive():
            await machines.wait_for_change(PATIENCE_S)
        assert machines.desired_size(0) == 3
        assert machines.desired_size(1) == 1


@asynccontextmanager
async def discovering(
    file: Path, clock: ManualClock, hosts: str = ""
) -> AsyncIterator[tuple[GossipView, str]]:
    """Run discovery from a file, which `hosts` creates, and yield the view and its address.

    The first lookup has ended when the block begins.
    """
    own = metadata(file.name, 3)
    options = GossipOptions(listen=LOOPBACK, advertise=LOOPBACK)
    gossip = await Gossip.open(options, encode_metadata(own))
    machines = GossipView(gossip, own, clock=clock)
    if hosts:
        await asyncio.to_thread(file.write_text, hosts.replace(" ", "\n"))
    settings = DiscoverySettings(type="file", file=str(file))
    discovery = open_discovery(settings, int(gossip.address.rpartition(":")[2]))
    task = asyncio.create_task(machines.run_discovery(discovery))
    try:
        await wait_until_asleep(clock)
        yield machines, gossip.address
    finally:
        await cancel_and_wait(task)
        await gossip.close()


async def wait_until_met(machines: GossipView) -> None:
    async with asyncio.timeout(PATIENCE_S):
        while not machines.alive():
            await machines.wait_for_change(PATIENCE_S)


async def test_a_failed_discovery_does_not_mean_that_nobody_is_missing(tmp_path: Path) -> None:
    """Machines that a spare had contacted bootstrapped a cluster while a quorum was away."""
    file, clock = tmp_path / "machines", ManualClock()
    async with discovering(file, clock) as (machines, _):
        assert machines.missing_count() is None
        file.write_text("127.0.0.1")
        await clock.advance(60)
        await wait_until_asleep(clock)
        assert (machines.missing_count(), machines.discovery_problem) == (0, "")


@pytest.mark.parametrize(("silent", "missing"), [("", 0), ("127.0.0.2 127.0.0.3", 2)])
async def test_a_machine_whose_discovery_fails_uses_the_count_of_another(
    tmp_path: Path, silent: str, missing: int
) -> None:
    """It blocked the bootstrap for ever, although the others had found it and missed nobody."""
    async with (
        discovering(tmp_path / "m1", ManualClock()) as (machines, address),
        discovering(tmp_path / "m2", ManualClock(), f"{address} 127.0.0.1 {silent}"),
    ):
        await wait_until_met(machines)
        assert machines.missing_count() == missing


async def test_a_dual_stack_machine_counts_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Three machines with A and AAAA records waited for three others, and never bootstrapped."""
    monkeypatch.setattr(machines_module, "own_addresses", lambda: ["127.0.0.1", "::1"])
    async with discovering(tmp_path / "m1", ManualClock(), "127.0.0.1 [::1]") as (_, address):
        hosts = f"127.0.0.1 [::1] {address} {address.replace('127.0.0.1', '[::1]')}"
        async with discovering(tmp_path / "m2", ManualClock(), hosts) as (machines, _):
            await wait_until_met(machines)
            assert machines.missing_count() == 0


async def test_a_silent_address_of_the_other_family_is_a_missing_machine(tmp_path: Path) -> None:
    """New machines with only IPv4 bootstrapped a second cluster beside one with only IPv6."""
    async with discovering(tmp_path / "m1", ManualClock(), "127.0.0.1 [::1]") as (machines, _):
        assert machines.missing_count() == 1


async def test_an_address_that_machines_share_hides_no_missing_one(tmp_path: Path) -> None:
    """Docker gives its bridge the same address on each machine."""
    async with discovering(tmp_path / "m1", ManualClock()) as (peer, address):
        shared, second, silent = (address.replace(".1:", f".{end}:") for end in (10, 2, 3))
        peer.update(discovered_as=(shared, address))
        hosts = f"{address} {shared} {second} {silent}"
        async with discovering(tmp_path / "m2", ManualClock(), hosts) as (machines, _):
            machines.update(discovered_as=(shared, second))
            await wait_until_met(machines)
            assert machines.missing_count() == 1
