"""Which addresses are rejected. Nothing is connected here."""

from __future__ import annotations

from ipaddress import ip_address, ip_network

import pytest

from decube.kit.net.denied_addresses import denial_reason, read_address


@pytest.mark.parametrize(
    "address",
    [
        "127.0.0.1",
        "127.8.9.10",
        "0.0.0.0",  # noqa: S104 - an address to reject
        "169.254.169.254",
        "100.100.100.200",
        "168.63.129.16",
        "192.0.0.192",
        "224.0.0.1",
        "255.255.255.255",
        "::",
        "::1",
        "fe80::1",
        "fe80::1%eth0",
        "ff02::1",
        "fd00:ec2::254",
        "fd20:ce::254",
        "fd00:c1::a9fe:a9fe",
        "fd00:42::42",
        "fd00:a9fe:a9fe::1",
        "::ffff:127.0.0.1",
        "::ffff:169.254.169.254",
        "::127.0.0.1",
        "64:ff9b::a9fe:a9fe",
        "64:ff9b:1::a9fe:a9fe",
        "2002:7f00:1::",
        "2002:a9fe:a9fe::1",
        "2001:0:1:2::",
    ],
)
def test_special_addresses_are_rejected(address: str) -> None:
    assert denial_reason(read_address(address))


@pytest.mark.parametrize(
    "address",
    ["10.0.0.5", "192.168.1.2", "172.16.0.1", "1.1.1.1", "100.64.0.1", "fd12::1", "2606:4700::1"],
)
def test_private_and_public_addresses_are_allowed(address: str) -> None:
    assert denial_reason(ip_address(address)) == ""


def test_an_administrator_can_allow_a_network() -> None:
    loopback = [ip_network("127.0.0.0/8")]
    assert denial_reason(ip_address("127.0.0.1"), loopback) == ""
    assert denial_reason(ip_address("::ffff:127.0.0.1"), loopback) == ""
    assert denial_reason(ip_address("::1"), loopback) == "this machine"
    assert denial_reason(ip_address("169.254.169.254"), loopback) == "a link-local address"
