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
async def discovering(file: Path, clock: ManualClock) -> AsyncIterator[GossipView]:
    """Run discovery from a file. The first lookup has ended when the block begins."""
    own = metadata("m1", 3)
    options = GossipOptions(listen=LOOPBACK, advertise=LOOPBACK)
    gossip = await Gossip.open(options, encode_metadata(own))
    machines = GossipView(gossip, own, clock=clock)
    settings = DiscoverySettings(type="file", file=str(file))
    discovery = open_discovery(settings, int(gossip.address.rpartition(":")[2]))
    task = asyncio.create_task(machines.run_discovery(discovery))
    try:
        await wait_until_asleep(clock)
        yield machines
    finally:
        await cancel_and_wait(task)
        await gossip.close()


async def test_a_failed_discovery_does_not_mean_that_nobody_is_missing(tmp_path: Path) -> None:
    """Machines that a spare had contacted bootstrapped a cluster while a quorum was away."""
    file, clock = tmp_path / "machines", ManualClock()
    async with discovering(file, clock) as machines:
        assert machines.missing_count() is None
        file.write_text("127.0.0.1")
        await clock.advance(60)
        await wait_until_asleep(clock)
        assert (machines.missing_count(), machines.discovery_problem) == (0, "")


@pytest.mark.parametrize(
    ("addresses", "missing"), [("127.0.0.1 [::1]", 0), ("127.0.0.1 [::1] localhost", 1)]
)
async def test_a_dual_stack_machine_counts_once(
    tmp_path: Path, addresses: str, missing: int
) -> None:
    """Three machines with A and AAAA records waited for three others, and never bootstrapped."""
    file = tmp_path / "machines"
    file.write_text(addresses.replace(" ", "\n"))
    async with discovering(file, ManualClock()) as machines:
        assert machines.missing_count() == missing
