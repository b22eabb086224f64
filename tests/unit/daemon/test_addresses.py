"""Bound and advertised addresses, and the errors for unusable ones."""

from __future__ import annotations

import errno
import socket

import pytest

from decube.config.listeners import ConfiguredAddress
from decube.daemon.listeners import resolve_free_address, translate_listen_errors
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.kit.net.addresses import Address
from decube.server_state import advertised_address

EVERYWHERE = "0.0.0.0"  # noqa: S104 - the test opens no listener


def test_the_address_of_one_interface_is_advertised_unchanged() -> None:
    assert advertised_address(Address("127.0.0.1", 1), "") == Address("127.0.0.1", 1)


def test_a_listener_on_all_interfaces_advertises_a_reachable_address() -> None:
    result = advertised_address(Address(EVERYWHERE, 1), "")
    assert not result.is_any
    assert result.port == 1


def test_the_configured_host_is_advertised() -> None:
    assert advertised_address(Address(EVERYWHERE, 1), "node-1") == Address("node-1", 1)


async def test_names_are_resolved() -> None:
    assert await resolve_free_address(Address("localhost", 0)) == Address("127.0.0.1", 0)
    assert await resolve_free_address(Address("127.0.0.1", 0)) == Address("127.0.0.1", 0)


async def test_a_taken_port_is_reported_with_its_key() -> None:
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        other.listen()
        address = Address(*other.getsockname())
        with (
            pytest.raises(StartFailure) as caught,
            translate_listen_errors("grpc", ConfiguredAddress("api.grpc.address", address)),
        ):
            await resolve_free_address(address)
    failure = caught.value
    assert failure.exit_code == ExitCode.ADDRESS_IN_USE
    assert failure.message == f"the gRPC API cannot listen on {address}: the port is taken"
    hint = str(failure.details["hint"])
    assert "api.grpc.address" in hint
    assert "ss -tanp" in hint, "an outgoing connection may also use the port"


async def test_an_address_of_another_machine_has_its_own_error() -> None:
    address = Address("192.0.2.1", 0)
    with (
        pytest.raises(StartFailure, match="cannot assign requested address") as caught,
        translate_listen_errors("rest", ConfiguredAddress("api.rest.address", address)),
    ):
        await resolve_free_address(address)
    assert caught.value.exit_code == ExitCode.CANNOT_LISTEN


def test_the_port_of_a_hint_belongs_to_no_other_listener() -> None:
    """Instead of port 80 for etcd clients, the hint suggested the port of the REST API."""
    expected = ConfiguredAddress("node.listen_address", Address("127.0.0.1", 80))
    with pytest.raises(StartFailure) as caught, translate_listen_errors("etcd", expected):
        raise PermissionError(errno.EACCES, "Permission denied")
    assert "set node.listen_address to 127.0.0.1:2379, for" in str(caught.value.details["hint"])
