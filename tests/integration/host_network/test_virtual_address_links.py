"""A virtual address in the kernel: announced, never the machine's own, and expiring."""

from __future__ import annotations

import re
from contextlib import closing

import pytest
from tests.support.network.shell import shell
from tests.support.network.switch import Switch
from tests.support.waiting import wait_until

from decube.agent.virtual_addresses import link
from decube.kit.net.ip_families import ip_family_of
from decube.kit.net.local_addresses import default_route_host, own_addresses, virtual_addresses

pytestmark = pytest.mark.requires("root")


@pytest.mark.parametrize("ip", ["172.30.0.100", "fd00::100"])
def test_an_address_is_announced_and_expires(ip: str) -> None:
    with closing(Switch(families=[ip_family_of(ip)])) as switch:
        machine = switch.add()
        with switch.entered():
            shell(f"ip neigh add {ip} lladdr 02:00:00:00:00:99 dev switch nud stale")
        with machine.entered():
            assert link.find_interfaces([ip, "192.0.2.1", "2001:db8::1"]) == {ip: "eth0"}
            link.hold(ip, "eth0", 60)
            assert virtual_addresses() == {ip}
            assert own_addresses() == [machine.address] == [default_route_host()]

        def has_learned() -> bool:
            with machine.entered():
                link.announce(ip, "eth0")
            with switch.entered():
                return "02:00:00:00:01:01" in shell(f"ip neigh show {ip}")

        wait_until(has_learned, "the neighbour has the holder's hardware address")
        with machine.entered():
            link.drop_everywhere({ip, machine.address})
            assert (virtual_addresses(), own_addresses()) == (set(), [machine.address])
            link.hold(ip, "eth0", 60)
            link.hold(ip, "eth0", 1)
            wait_until(lambda: ip not in shell("ip address"), "the kernel removes the address")
            link.drop(ip, "eth0")


def test_a_late_system_call_does_not_extend_a_lifetime() -> None:
    with closing(Switch()) as switch, switch.add().entered():
        ip, times_s = "172.30.0.100", iter((0.0, 30.5, 30.5, 30.5, 59.0, 59.5, 59.5))
        assert link.hold_until(ip, "eth0", 60, times_s.__next__) == 59.5
        assert re.search(r"valid_lft 2\dsec", shell("ip address"))
        link.hold_until(ip, "eth0", 60, times_s.__next__)
        assert virtual_addresses() == set()
