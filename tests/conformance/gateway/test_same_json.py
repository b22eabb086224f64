"""The JSON gateway responds to unusual requests and watches as a real etcd does.

`tests/conformance/differential` also sends random operations through it.
"""

from __future__ import annotations

import select
import socket
from typing import TYPE_CHECKING

import httpx2
import pytest
from tests.conformance.differential.sides import CALL_SECONDS_MAX
from tests.conformance.gateway.sides import described, shown

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

INVALID = (
    ("POST", "kv/range", ""),
    ("POST", "kv/range", '{"key":"Zm8_","unknown":{"a":[1]}} more'),
    ("POST", "kv/range", '{"key":"YQ","rangeEnd":"-_8","sortOrder":"DOWN","keysOnly":true}'),
    ("POST", "kv/range", '{"key":"YQ==","limit":"3","sort_target":3,"sort_order":"DESCEND"}'),
    ("POST", "kv/put", '{"key":"YQ==","value":null,"lease":"77"}'),
    ("POST", "kv/nothing", "{}"),
    ("POST", "lease/keepalive", ""),
    ("POST", "lease/keepalive", "invalid"),
    ("POST", "election/leader", '{"name":"YQ=="}'),
    ("POST", "election/resign", "{}"),
    ("POST", "lock/lock", '{"name":"YQ==","lease":12345}'),
    ("GET", "kv/range", ""),
    ("PUT", "kv/put", "{}"),
)
REJECTED = ("{", "x", "[]", '{"key":1}', '{"key":"!"}', '{"key":"YQ==","limit":"x"}', '{"key":{}}')

Sides = tuple[httpx2.Client, httpx2.Client]


@pytest.fixture
def sides(fresh_decube: Callable[[], str], fresh_etcd: Callable[[], str]) -> Iterator[Sides]:
    """Connect to DeCube and to a real etcd, both with empty stores."""
    addresses = fresh_decube(), fresh_etcd()
    ours, real = (
        httpx2.Client(base_url=f"http://{address}/v3/", timeout=CALL_SECONDS_MAX)
        for address in addresses
    )
    with ours, real:
        yield ours, real


def response_text(client: httpx2.Client, method: str, path: str, body: str) -> str:
    """Return status, headers and lines of a response, without values that may differ."""
    return described(client.request(method, path, content=body))


def test_unusual_requests_get_the_same_responses(sides: Sides) -> None:
    """For invalid JSON only the texts differ."""
    ours, real = sides
    for method, path, body in INVALID:
        assert response_text(ours, method, path, body) == response_text(real, method, path, body), (
            path,
            body,
        )
    for body in REJECTED:
        responses = [side.post("kv/range", content=body) for side in sides]
        found, expected = ((given.status_code, given.json()["code"]) for given in responses)
        assert found == expected, body


@pytest.mark.parametrize(
    ("path", "early", "status"),
    [(b"/v3/kv/nothing", b"", 404), (b"/v3/kv/put", b"{,}", 400), (b"/nothing", b"", 404)],
)
def test_a_late_body_of_a_rejected_request_keeps_the_connection(
    sides: Sides, path: bytes, early: bytes, status: int
) -> None:
    """The connection closed after the error without notice, which failed the next request."""
    head = b"POST %s HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n" % (path, len(early) + 2)
    for side in sides:
        with socket.create_connection((side.base_url.host, side.base_url.port), 10) as connection:
            connection.sendall(head + b"\r\n" + early)
            select.select([connection], [], [], 0.1)  # Time for a response before the body.
            connection.sendall(b"{}" + head + b"Connection: close\r\n\r\n" + early + b"{}")
            with connection.makefile("rb") as responses:
                assert responses.read().count(b"HTTP/1.1 %d" % status) == 2


def test_a_large_body_of_a_rejected_request_closes_the_connection_with_notice(sides: Sides) -> None:
    head = b"POST /v3/kv/nothing HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000000\r\n\r\n"
    for side in sides:
        with socket.create_connection((side.base_url.host, side.base_url.port), 10) as connection:
            connection.sendall(head)
            assert b"connection: close" in connection.recv(4096).lower()


def test_watches_send_the_same_lines(sides: Sides) -> None:
    """The events of a put, a transaction and a delete, then of a watcher from the past."""
    create = '{"create_request":{"key":"YQ==","range_end":"eg==","prev_kv":true%s}}'
    put = '{"request_put":{"key":"Yg==","value":"MQ=="}}'
    steps = (
        ("kv/put", '{"key":"YQ==","value":"MQ=="}'),
        ("kv/txn", f'{{"success":[{put}]}}'),
        ("kv/deleterange", '{"key":"YQ==","range_end":"eg=="}'),
    )
    received = []
    for side in sides:
        with side.stream("POST", "watch", content=create % "") as response:
            lines = response.iter_lines()
            seen = [shown(next(lines))]
            for path, body in steps:
                side.post(path, content=body).raise_for_status()
                seen.append(shown(next(lines)))
        past = create % ',"start_revision":"-1"'
        with side.stream("POST", "watch", content=past) as response:
            seen.append(shown(next(response.iter_lines())))
        received.append(seen)
    assert received[0] == received[1]
