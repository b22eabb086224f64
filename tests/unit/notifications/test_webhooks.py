"""A notification reaches only an address that was checked."""

from __future__ import annotations

from ipaddress import ip_network
from typing import TYPE_CHECKING, Any, NoReturn

import pytest
from tests.unit.jobs.notifications.receiver import ACCEPTED, receiver

from decube.kit.errors import Denied, Invalid, Unavailable
from decube.kit.http.outgoing import Dialer
from decube.notifications.addresses import parse_webhook_url
from decube.notifications.errors import ReceiverUnavailable
from decube.notifications.webhooks import WebhookClient, resolve

if TYPE_CHECKING:
    from collections.abc import Sequence

LOOPBACK = (ip_network("127.0.0.0/8"),)


class Network:
    """A resolver with fixed addresses, and connections that fail but are recorded."""

    def __init__(self, *addresses: str) -> None:
        self.addresses = addresses
        self.connections: list[tuple[str, int, object]] = []

    async def resolve(self, host: str, port: int) -> Sequence[str]:
        assert host
        assert port
        return self.addresses

    async def connect(self, address: str, port: int, **secure: Any) -> NoReturn:  # noqa: ANN401
        self.connections.append((address, port, secure.get("server_hostname")))
        raise ConnectionRefusedError(111, "Connection refused")

    def poster(self) -> WebhookClient:
        return WebhookClient(dialer=Dialer({}, self.resolve, self.connect))


async def test_the_connection_goes_to_the_checked_address_and_tls_uses_the_name() -> None:
    network = Network("10.0.0.5", "10.0.0.6")
    with pytest.raises(Unavailable, match=r"cannot reach hooks\.test: connection refused"):
        await network.poster().post(parse_webhook_url("https://hooks.test/x", "to"), {}, b"")
    assert network.connections == [
        ("10.0.0.5", 443, "hooks.test"),
        ("10.0.0.6", 443, "hooks.test"),
    ]


async def test_a_name_with_a_rejected_address_is_not_connected_to() -> None:
    network = Network("169.254.169.254", "::1")
    with pytest.raises(Denied, match=r"169.254.169.254 is a link-local address, ::1 is this"):
        await network.poster().post(parse_webhook_url("http://rebinding.test", "to"), {}, b"")
    assert network.connections == []
    mixed = Network("127.0.0.1", "10.0.0.5")
    with pytest.raises(Denied):
        await mixed.poster().post(parse_webhook_url("http://mixed.test:8080", "to"), {}, b"")
    assert mixed.connections == [("10.0.0.5", 8080, None)]


async def test_a_proxy_is_asked_only_for_hosts_that_pass_the_check() -> None:
    async with receiver(ACCEPTED) as (url, received):

        async def post(host: str, *addresses: str) -> None:
            dialer = Dialer({"HTTP_PROXY": url}, Network(*addresses).resolve)
            await WebhookClient(dialer=dialer).post(parse_webhook_url(host, "to"), {}, b"")

        await post("http://hooks.test/x", "10.0.0.5")
        for host, *addresses in (("http://mixed.test", "10.0.0.5", "::1"), ("http://0x7f.1",)):
            with pytest.raises(Denied):
                await post(host, *addresses)
    assert [request.split()[1] for request in received] == [b"http://hooks.test/x"]


async def test_loopback_needs_the_setting() -> None:
    async with receiver(ACCEPTED) as (url, received):
        with pytest.raises(
            Denied, match=r"127.0.0.1 is a loopback address; the setting notifications.allowed_"
        ):
            await WebhookClient().post(parse_webhook_url(url, "to"), {}, b"{}")
        assert received == []
        await WebhookClient(LOOPBACK).post(parse_webhook_url(url, "to"), {"x-test": "1"}, b"{}")
    (request,) = received
    assert request.startswith(b"POST /hook?x=1 HTTP/1.1\r\nHost: 127.0.0.1:")
    assert b"\r\nx-test: 1\r\n" in request
    assert request.endswith(b"\r\n\r\n{}")


async def test_the_name_localhost_means_loopback() -> None:
    assert set(await resolve("localhost", 80)) <= {"127.0.0.1", "::1"}
    with pytest.raises(Denied, match="is a loopback address"):
        await WebhookClient().post(parse_webhook_url("http://127.0.0.1", "to"), {}, b"")


async def test_a_redirect_is_not_followed() -> None:
    """Its path can be a secret, and was in the log."""
    async with receiver(ACCEPTED) as (other, followed):
        redirect = f"HTTP/1.1 307 Temporary Redirect\r\nLocation: {other}/secret\r\n\r\n"
        async with receiver(redirect.encode()) as (url, _):
            with pytest.raises(ReceiverUnavailable, match="redirects to 'http://127") as rejected:
                await WebhookClient(LOOPBACK).post(parse_webhook_url(url, "to"), {}, b"{}")
    assert "secret" not in rejected.value.message
    assert followed == []


@pytest.mark.parametrize(
    ("response", "reason"),
    [
        (b"HTTP/1.1 500 Oops\r\n\r\n", "responded with status 500"),
        (b"HTTP/1.1 404 Not Found\r\n\r\n", "responded with status 404"),
        (b"SSH-2.0-OpenSSH\r\n", "is not HTTP"),
        (b"HTTP/1.1 200 OK\r\nx: 1\r\n", "ended early"),
        (b"HTTP/1.1 200 OK\r\nx: " + b"1" * 100_000, "is too long|is not HTTP"),
        (b"", "did not respond in time"),
    ],
)
async def test_other_responses_are_failures_that_can_be_repeated(
    response: bytes, reason: str
) -> None:
    timeout_s = 0.05 if not response else 60.0
    async with receiver(response) as (url, _):
        with pytest.raises(Unavailable, match=reason):
            await WebhookClient(LOOPBACK, timeout_s=timeout_s).post(
                parse_webhook_url(url, "to"), {}, b"{}"
            )


@pytest.mark.parametrize(
    "url",
    [
        "",
        "hooks.test/x",
        "ftp://hooks.test",
        "http://",
        "http://user:password@hooks.test",
        "http://hooks.test:99999",
        "http://hooks.test/a b",
        "http://hooks.test/\r\nX-Header: 1",
        "http://" + "a" * 70 + ".test",
        "http://hooks.test/" + "a" * 3000,
    ],
)
def test_a_url_that_cannot_be_posted_to_is_rejected_without_repeating_it(url: str) -> None:
    with pytest.raises(Invalid) as caught:
        parse_webhook_url(url, "notify.to")
    assert caught.value.field == "notify.to"
    assert "password" not in caught.value.message
