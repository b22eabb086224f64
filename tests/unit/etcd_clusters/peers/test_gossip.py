"""Gossip between members in this process, over loopback sockets."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING

import pytest

from decube.etcd_clusters.peers.gossip import Gossip, GossipOptions, GossipPeer
from decube.kit.errors import Invalid, TooLarge, Unavailable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

KEY = bytes(range(32))
PATIENCE_S = 30.0


class Members:
    """Opens members and closes them at the end."""

    def __init__(self) -> None:
        self.stack = AsyncExitStack()

    async def open(self, metadata: bytes, **options: object) -> Gossip:
        """Open a member with short times."""
        chosen: dict[str, object] = {
            "listen": "127.0.0.1:0",
            "advertise": "127.0.0.1:0",
            "label": "test",
            "keys": (KEY,),
            "probe_interval_s": 0.1,
            "probe_timeout_s": 0.05,
            # On a busy machine, members are suspected now and then.
            "suspicion_s": PATIENCE_S,
        }
        member = await Gossip.open(GossipOptions(**(chosen | options)), metadata)  # type: ignore[arg-type]
        self.stack.push_async_callback(member.close)
        return member


@pytest.fixture
async def members() -> AsyncIterator[Members]:
    """Members that are closed after the test."""
    opened = Members()
    async with opened.stack:
        yield opened


async def wait_for(
    member: Gossip, is_wanted: Callable[[tuple[GossipPeer, ...]], bool]
) -> tuple[GossipPeer, ...]:
    async with asyncio.timeout(PATIENCE_S):
        while not is_wanted(peers := member.peers()):
            await member.wait_for_change(PATIENCE_S)
    return peers


def alive(peers: tuple[GossipPeer, ...]) -> list[bytes]:
    return [peer.metadata for peer in peers if peer.state == "alive"]


async def test_members_see_each_others_metadata_and_ends(members: Members) -> None:
    first, second = await members.open(b"first"), await members.open(b"second")
    second.join([first.address, second.address])
    (peer,) = await wait_for(first, lambda peers: alive(peers) == [b"second"])
    assert peer.address == second.address
    assert peer.state == "alive"
    assert peer.silent_s < PATIENCE_S
    first.publish(b"new")
    await wait_for(second, lambda peers: [p.metadata for p in peers] == [b"new"])
    await second.close()
    await second.close()
    await wait_for(first, lambda peers: [p.state for p in peers] == ["left"])
    statistics = first.statistics()
    assert statistics.frames_sent > 0
    assert statistics.frames_received > 0
    assert not any(statistics.frames_rejected.values())


async def test_a_wait_without_a_change_ends_in_time(members: Members) -> None:
    alone = await members.open(b"")
    await alone.wait_for_change(0.01)
    assert alone.peers() == ()


async def test_keys_are_replaced_without_an_interruption(members: Members) -> None:
    first, second = await members.open(b"first"), await members.open(b"second")
    second.join([first.address])
    await wait_for(first, lambda peers: [p.metadata for p in peers] == [b"second"])
    new = bytes(32 * [1])
    first.set_keys([KEY, new])
    second.set_keys([new, KEY])
    first.set_keys([new])
    second.publish(b"later")
    # A frame with the old key can still be on its way, and is rejected.
    (peer,) = await wait_for(first, lambda peers: alive(peers) == [b"later"])
    assert peer.state == "alive"


async def test_errors_name_the_cause(members: Members) -> None:
    member = await members.open(b"")
    with pytest.raises(Unavailable, match=f"TCP port {member.address} is already in use"):
        await members.open(b"", listen=member.address)
    with pytest.raises(TooLarge):
        member.publish(bytes((64 << 10) + 1))
    with pytest.raises(Invalid, match="32 bytes"):
        member.set_keys([b"short"])
    with pytest.raises(Invalid, match="no host"):
        await members.open(b"", advertise="0.0.0.0:7980")
