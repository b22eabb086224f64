"""The settings of virtual addresses are checked before a server starts."""

from __future__ import annotations

import pytest

from decube.config.load import ConfigError, load
from decube.model.virtual_addresses import pool_addresses


def test_a_pool_has_ranges_networks_and_single_addresses() -> None:
    ranges = ("10.0.0.8-10.0.0.9", "10.0.0.254/31", "10.0.0.9", "FD00::0:1")
    assert pool_addresses(ranges) == ("10.0.0.8", "10.0.0.9", "10.0.0.254", "fd00::1")


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"virtual_address": "10.0.0.9/24"}, "is not an IP address"),
        ({"virtual_address": "127.0.0.2"}, "cannot be the address of a machine"),
        ({"virtual_address": "10.0.0.1"}, "is a server's own address"),
        ({"virtual_address": "fd00::9"}, r"set orchestrator.address to \[::\]:6443"),
        ({"virtual_address": "10.0.0.9", "address": "10.0.0.1:6443"}, "on all interfaces"),
        ({"virtual_address": "10.0.0.9", "load_balancer_pool": "10.0.0.8/30"}, "is also in"),
        ({"load_balancer_pool": "10.0.0.9-10.0.0.8"}, "the lower address first"),
        ({"load_balancer_pool": "10.0.0.9/24"}, "is not a network"),
        ({"load_balancer_pool": "fd00::/64"}, "more than 1024 addresses"),
        ({"load_balancer_pool": "10.96.0.9", "service_network": "10.96.0.0/16"}, "overlaps"),
    ],
)
def test_an_unusable_address_is_rejected(settings: dict[str, str], message: str) -> None:
    values = {"enabled": "true", "address": ":6443", **settings}
    flags = [(f"orchestrator.{key}", value, "--set") for key, value in values.items()]
    with pytest.raises(ConfigError, match=message):
        load(
            file=None, environment={}, flags=[*flags, ("node.advertise_host", "10.0.0.1", "--set")]
        )
