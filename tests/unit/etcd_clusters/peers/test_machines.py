"""The machines of a cluster, as their metadata describes them."""

from __future__ import annotations

import asyncio
import socket
import threading
from contextlib import AsyncExitStack, asynccontextmanager
from typing import TYPE_CHECKING

import pytest
from tests.support.waiting import wait_until_asleep

from decube.etcd_clusters.bootstrap.absent_data import bootstrap_blocker
from decube.etcd_clusters.discovery.discovery import open_discovery
from decube.etcd_clusters.discovery.settings import DiscoverySettings
from decube.etcd_clusters.peers.gossip import Gossip, GossipOptions
from decube.etcd_clusters.peers.machines import GossipView
from decube.etcd_clusters.peers.metadata import MemberMetadata, encode_metadata
from decube.kit.clock import ManualClock
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

LOOPBACK = "127.0.0.1:0"
PATIENCE_S = 30.0


def metadata(name: str, size: int) -> MemberMetadata:
    url = f"http://{name}:2380"
    return MemberMetadata(name=name, peer_url=url, client_url=name, size=size, hosts=())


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
    file: Path, clock: ManualClock, hosts: str = "", peers: tuple[str, ...] = ()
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
    settings = DiscoverySettings(type="file", file=str(file), initial_peers=peers)
    discovery = open_discovery(settings, int(gossip.address.rpartition(":")[2]))
    task = asyncio.create_task(machines.run_discovery(discovery))
    try:
        await wait_until_asleep(clock)
        yield machines, gossip.address
    finally:
        await cancel_and_wait(task)
        await gossip.close()


async def wait_until_met(machines: GossipView, count: int = 1) -> None:
    async with asyncio.timeout(PATIENCE_S):
        while len(machines.alive()) < count:
            await machines.wait_for_change(PATIENCE_S)


async def discover_again(clock: ManualClock) -> None:
    await clock.advance(60)
    await wait_until_asleep(clock)


@pytest.mark.parametrize("peers", [(), ("127.0.0.1",)])
async def test_a_failed_discovery_does_not_mean_that_nobody_is_missing(
    tmp_path: Path, peers: tuple[str, ...]
) -> None:
    """Machines that knew each other bootstrapped a cluster while a quorum was away."""
    file, clock = tmp_path / "machines", ManualClock()
    async with discovering(file, clock, peers=peers) as (machines, _):
        assert not machines.knows_all_machines
        assert "cannot read" in machines.discovery_problem
        file.write_text("127.0.0.1")
        await discover_again(clock)
        assert machines.knows_all_machines
        assert (machines.missing(), machines.discovery_problem) == ([], "")


async def test_initial_peers_are_contacted_while_discovery_fails(tmp_path: Path) -> None:
    """They are no complete list, neither for this machine nor for the other."""
    async with (
        discovering(tmp_path / "m1", ManualClock()) as (first, address),
        discovering(tmp_path / "m2", ManualClock(), peers=(address,)) as (second, _),
    ):
        await wait_until_met(first)
        await wait_until_met(second)
        assert (first.knows_all_machines, second.knows_all_machines) == (False, False)


async def test_the_last_list_stays_while_discovery_fails(tmp_path: Path) -> None:
    """Its silent machines were forgotten, and a second cluster bootstrapped."""
    file, clock = tmp_path / "machines", ManualClock()
    async with discovering(file, clock, "127.0.0.2", ("127.0.0.1",)) as (machines, address):
        file.write_text("not an address")
        await discover_again(clock)
        assert machines.discovery_problem
        assert machines.knows_all_machines
        assert machines.missing() == [address.replace(".1:", ".2:")]


async def test_a_new_list_counts_while_its_names_are_resolved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """While DNS was slow, the old list counted, so a cluster could start beside silent machines."""
    has_asked, may_respond = threading.Event(), threading.Event()

    def resolve_slowly(*_: object, **__: object) -> list[object]:
        has_asked.set()
        may_respond.wait(PATIENCE_S)
        return []

    file, clock = tmp_path / "machines", ManualClock()
    async with discovering(file, clock, "127.0.0.1") as (machines, _):
        monkeypatch.setattr(socket, "getaddrinfo", resolve_slowly)
        file.write_text("127.0.0.1\nlocalhost:1")
        await clock.advance(60)
        assert await asyncio.to_thread(has_asked.wait, PATIENCE_S)
        missing = machines.missing()
        may_respond.set()
        assert missing == ["localhost:1"]


@pytest.mark.parametrize(("silent", "missing"), [("", 0), ("127.0.0.2 127.0.0.3", 2)])
async def test_a_machine_whose_discovery_fails_uses_the_list_of_another(
    tmp_path: Path, silent: str, missing: int
) -> None:
    """It blocked the bootstrap for ever, although the others had found it and missed nobody."""
    async with (
        discovering(tmp_path / "m1", ManualClock()) as (machines, address),
        discovering(tmp_path / "m2", ManualClock(), f"{address} localhost {silent}"),
        asyncio.timeout(PATIENCE_S),
    ):
        while not machines.knows_all_machines:
            await machines.wait_for_change(PATIENCE_S)
        assert len(machines.missing()) == missing


async def test_unlisted_machines_do_not_replace_a_silent_quorum(tmp_path: Path) -> None:
    """Only the numbers were compared, so they bootstrapped a second cluster."""
    hosts = "127.0.0.1 127.0.0.2 127.0.0.3"
    async with (
        discovering(tmp_path / "m1", ManualClock(), hosts) as (machines, address),
        discovering(tmp_path / "m4", ManualClock(), address),
        discovering(tmp_path / "m5", ManualClock(), address),
    ):
        await wait_until_met(machines, 2)
        reason = bootstrap_blocker(machines.metadata, machines.others(), (), machines.missing())
        assert reason.startswith("2 machines that discovery lists do not respond, such as 127.0")


@pytest.mark.parametrize(
    ("first_lists", "second_lists", "is_enough"),
    [
        ("127.0.0.1", "127.0.0.1 FIRST", True),
        ("", "FIRST", False),  # The seed may have lost its disk, and the cluster run without it.
        ("", "FIRST localhost:PORT", False),  # Two addresses of one machine are no quorum.
        ("127.0.0.1", "127.0.0.1 FIRST 127.0.0.2", False),
        ("127.0.0.1 127.0.0.2", "127.0.0.1 FIRST", False),
    ],
)
async def test_initial_peers_replace_discovery_if_all_respond_and_are_a_quorum(
    tmp_path: Path, first_lists: str, second_lists: str, *, is_enough: bool
) -> None:
    """The cluster waited for discovery, even in a recovery from a backup."""
    clock, peers = ManualClock(), tuple(first_lists.split())
    async with discovering(tmp_path / "m1", ManualClock(), peers=peers) as (first, address):
        listed = second_lists.replace("FIRST", address).replace("PORT", address.rpartition(":")[2])
        async with discovering(tmp_path / "m2", clock, peers=tuple(listed.split())) as (second, _):
            async with asyncio.timeout(PATIENCE_S):
                while second.alive() != [first.metadata]:
                    await second.wait_for_change(PATIENCE_S)
            assert not second.are_initial_peers_enough, "discovery may still recover"
            await discover_again(clock)
            assert second.are_initial_peers_enough is is_enough
