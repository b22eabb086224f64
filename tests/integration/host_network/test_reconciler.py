"""The reconciler makes a real kernel's network match the desired state, and keeps it so."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final

import pytest
from msgspec.structs import replace
from tests.support.network.loopback_only import LoopbackOnly
from tests.support.network.shell import shell

from decube.agent.network.desired import (
    Address,
    DesiredNetwork,
    FdbEntry,
    Link,
    Neighbour,
    Route,
    Sysctl,
    VxlanConfig,
)
from decube.agent.network.reconciler import (
    DesiredNetworkProvider,
    HostNetworkReconciler,
    reconcile_host_network_once,
)
from decube.agent.node_state.problems import NETWORK_DEGRADED, NodeProblemTracker, NodeProblemType
from decube.agent.service_proxy.nft import commit_transaction
from decube.agent.service_proxy.nftables_monitor import (
    suppress_nftables_monitor,
    watch_nftables_tables,
)
from decube.kit.clock import SystemClock
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator

MAC: Final = "02:00:00:00:00:02"
PROBLEM: Final = NodeProblemType(NETWORK_DEGRADED, "Failed")
TUNNEL: Final = Link("tun", "vxlan", "02:00:00:00:00:01", 1400, VxlanConfig(1, 4789, "172.30.0.1"))
DESIRED: Final = DesiredNetwork(
    links=(TUNNEL,),
    addresses=(Address("tun", "10.240.1.0/32"), Address("tun", "fd00:1::/128")),
    routes=(
        Route("10.240.2.0/24", "tun", "10.240.2.0", is_onlink=True),
        Route("fd00:2::/64", "tun", "fd00:2::", is_onlink=True),
        Route("10.240.3.0/24", gateway="172.30.0.3", mtu=1300),
        Route("10.240.4.0/24", gateway="fd99::4", source="172.30.0.1"),
        Route("fd00:3::/64", gateway="fd99::3"),
    ),
    neighbours=(Neighbour("tun", "10.240.2.0", MAC), Neighbour("tun", "fd00:2::", MAC)),
    fdb_entries=(FdbEntry("tun", MAC, "172.31.0.2"),),
    sysctls=(Sysctl("net/ipv4/ip_forward", "1"),),
    owned_links=frozenset({"tun"}),
    route_protocol=77,
)


def state() -> list[str]:
    """Return what `ip` shows of the desired objects, without what the kernel chooses."""
    lines = shell("""
        ip route; ip -6 route; ip neighbour show nud permanent; bridge fdb | grep dst || true
        ip -o address show scope global | cut -d' ' -f2-8; cat /proc/sys/net/ipv4/ip_forward
        ip -d link show up | grep -oE 'tun: .* mtu [0-9]+|ether 02:00:00[^ ]+|vxlan .*4789' || :
    """).splitlines()
    return sorted(line.replace(" linkdown", "") for line in lines if not line.startswith("fe80"))


@pytest.fixture(autouse=True)
def host() -> Iterator[None]:
    network = LoopbackOnly()
    with network.entered():
        shell("""
            echo 1 > /proc/sys/net/ipv6/conf/all/keep_addr_on_down
            ip link add eth0 up type veth peer name switch; ip link set switch up
            ip address add 172.30.0.1/24 dev eth0; ip address add fd99::1/64 dev eth0 nodad
        """)
        yield
    network.close()


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(20):  # Less than the period of the resync.
        while not condition():  # noqa: ASYNC110 - the kernel's state has no event
            await asyncio.sleep(0.1)


@asynccontextmanager
async def running(desired: DesiredNetwork) -> AsyncIterator[NodeProblemTracker]:
    problems = NodeProblemTracker()
    reconciler = HostNetworkReconciler(problems, SystemClock())
    reconciler.add_desired_state_provider(
        DesiredNetworkProvider(PROBLEM, "no paths", lambda _: desired)
    )
    await reconciler.reconcile()
    task = asyncio.create_task(reconciler.run())
    try:
        yield problems
    finally:
        await cancel_and_wait(task)


def ensure(desired: DesiredNetwork | None) -> None:
    asyncio.run(reconcile_host_network_once(lambda _: desired))


def test_every_disturbance_is_repaired_by_one_reconciliation() -> None:
    ensure(DESIRED)
    expected = state()
    assert "10.240.3.0/24 via 172.30.0.3 dev eth0 proto 77 mtu 1300 " in expected
    for disturbance in (
        "ip link set eth0 down; ip link set eth0 up",
        "ip link set tun down mtu 1000 address 02:00:00:00:00:09",
        "ip link delete tun; ip link add tun type bridge",
        "ip link delete tun; ip link add tun type vxlan id 1 local 172.30.0.9 dstport 4789",
        "ip address flush dev tun; ip address add 10.9.0.1 peer 10.9.0.2 dev tun",
        "ip route replace blackhole 10.240.2.0/24; ip route prepend 10.240.3.0/24 dev eth0",
        "ip route add fd00:3::/64 dev eth0 metric 5; ip route replace unreachable fd00:2::/64",
        "ip route add 10.240.9.0/24 dev eth0 proto 77; ip route add fd00:9::/64 dev tun proto 77",
        "ip neighbour replace 10.240.2.0 dev tun lladdr 02:00:00:00:00:09",
        "ip neighbour add fd00:9:: dev tun lladdr 02:00:00:00:00:09",
        f"bridge fdb replace {MAC} dev tun dst 172.31.0.9",
        "bridge fdb append 00:00:00:00:00:00 dev tun dst 172.31.0.9",
    ):
        shell(disturbance)
        ensure(DESIRED)
        assert state() == expected, disturbance


def test_only_what_is_owned_and_known_is_deleted() -> None:
    shell("ip route add 10.240.8.0/24 via 172.30.0.8; echo 1 > /proc/sys/net/ipv4/ip_forward")
    before = state()
    ensure(DESIRED)
    configured = state()
    ensure(None)
    assert state() == configured
    ensure(DesiredNetwork(owned_links=DESIRED.owned_links, route_protocol=77))
    assert state() == before


def test_notifications_start_a_repair() -> None:
    async def disturb() -> None:
        async with running(DESIRED):
            expected = state()
            for disturbance in ("ip route delete fd00:3::/64", f"bridge fdb delete {MAC} dev tun"):
                shell(disturbance)
                await until(lambda: state() == expected)

    asyncio.run(disturb())


def test_sysctls_are_polled() -> None:
    forwarding = DESIRED.sysctls[0].path
    shell("ip link delete eth0")  # New links cause notifications for a while.

    async def disturb() -> None:
        async with running(DesiredNetwork(sysctls=DESIRED.sysctls)):
            for _ in range(2):  # The reconciliation at the start repairs the first change.
                forwarding.write_text("0")
                await until(lambda: forwarding.read_text() == "1\n")

    asyncio.run(disturb())


def test_a_failure_is_a_problem_until_its_cause_is_gone_and_blocks_nothing_else() -> None:
    routes = (Route("10.240.9.0/24", gateway="172.29.0.9"), *DESIRED.routes)

    async def fail_and_recover() -> None:
        async with running(replace(DESIRED, routes=routes)) as problems:
            assert problems.messages[PROBLEM].startswith(
                "no paths: cannot set the route to 10.240.9.0/24 via 172.29.0.9: "
            )
            assert "10.240.3.0/24" in shell("ip route")
            shell("ip address add 172.29.0.1/24 dev eth0")
            await until(lambda: not problems.messages)

    asyncio.run(fail_and_recover())


@pytest.mark.requires("nft")
def test_only_changes_of_other_programs_to_a_watched_table_are_noticed() -> None:
    async def change_tables() -> None:
        ours, marker = asyncio.Event(), asyncio.Event()
        with (
            watch_nftables_tables({"ours"}, ours.set),
            watch_nftables_tables({"marker"}, marker.set),
        ):
            await commit_transaction(["table ip ours { set ips { type ipv4_addr; }; }\n"])
            shell("nft add table ip theirs; nft add table ip marker")
            await until(marker.is_set)
            assert not ours.is_set()
            shell("nft add element ip ours ips '{ 10.0.0.1 }'")
            await until(ours.is_set)
            ours.clear()
            with suppress_nftables_monitor():
                shell("nft add chain ip ours own; nft flush ruleset")
            await until(ours.is_set)

    asyncio.run(change_tables())
