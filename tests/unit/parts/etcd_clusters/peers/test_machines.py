"""The machines of a cluster, as their metadata describes them."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack

from decube.parts.etcd_clusters.peers.gossip import Gossip, GossipOptions
from decube.parts.etcd_clusters.peers.machines import GossipView
from decube.parts.etcd_clusters.peers.metadata import MemberMetadata, encode_metadata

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
