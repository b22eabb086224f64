"""A client fails over between equivalent servers."""

from __future__ import annotations

import asyncio

import pytest
from tools.ports import free_port

from decube.client.destination import Destination, FailoverList, ServerAddress
from decube.client.http_client import HttpClient, Request
from decube.kit.errors import Unavailable


async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Say which port was asked."""
    await reader.readuntil(b"\r\n\r\n")
    port = str(writer.get_extra_info("sockname")[1]).encode()
    writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n%s" % (len(port), port))
    await writer.drain()
    writer.close()


async def test_the_next_server_responds_if_one_is_gone() -> None:
    lost, left = free_port(), free_port()
    servers = FailoverList([ServerAddress("127.0.0.1", lost), ServerAddress("127.0.0.1", left)])
    http = HttpClient(Destination("the servers", "", None, "", None, None, failover=servers))
    async with await asyncio.start_server(respond, "127.0.0.1", left):
        responses = await http.send(Request("GET", "/"), token="", timeout_s=10)
        assert int(responses.body) == left
        assert servers.all()[0].port == left, "it is tried first from now on"
    with pytest.raises(Unavailable):
        await http.send(Request("GET", "/"), token="", timeout_s=10)
    http.close()


async def test_a_server_that_cannot_work_is_asked_last() -> None:
    """It accepts connections, for example without its store."""

    async def reject(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 503 Service Unavailable\r\ncontent-length: 0\r\n\r\n")
        await writer.drain()
        writer.close()

    ill, well = free_port(), free_port()
    servers = FailoverList([ServerAddress("127.0.0.1", ill), ServerAddress("127.0.0.1", well)])
    http = HttpClient(Destination("the servers", "", None, "", None, None, failover=servers))
    async with (
        await asyncio.start_server(reject, "127.0.0.1", ill),
        await asyncio.start_server(respond, "127.0.0.1", well),
    ):
        responses = [await http.send(Request("GET", "/"), token="", timeout_s=10) for _ in range(2)]
        assert [response.status for response in responses] == [503, 200]
    http.close()


def test_a_preferred_server_stays_the_first_while_it_is_known() -> None:
    one, two, three = (ServerAddress("10.0.0.1", port) for port in (1, 2, 3))
    servers = FailoverList([one, two])
    servers.prefer(two)
    servers.replace([one, three, two])
    assert servers.all() == (two, one, three)
    servers.replace([three])
    assert servers.all() == (three,)
