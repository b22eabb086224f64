"""A client fails over between equivalent servers."""

from __future__ import annotations

import asyncio
from contextlib import aclosing, closing, suppress
from functools import partial

import pytest
from tools.ports import free_port

from decube.client.destination import Destination, FailoverList, ServerAddress
from decube.client.http_client import HttpClient, Request
from decube.client.kubernetes import client, reconnection
from decube.client.kubernetes.informer import watch_object
from decube.client.kubernetes.kubeconfig import ClientConfig
from decube.kit.errors import Unavailable
from decube.kube.kinds import PODS

EVENT = b'{"type":"MODIFIED","object":{"metadata":{"resourceVersion":"2"},"port":%d}}\n'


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


async def test_a_watch_leaves_a_server_that_hangs(monkeypatch: pytest.MonkeyPatch) -> None:
    """`decube rollout status` was silent for 150 seconds, and then failed."""
    monkeypatch.setattr(reconnection, "_PROBE_INTERVAL_S", 0.01)
    monkeypatch.setattr(reconnection, "_PROBE_TIMEOUT_S", 0.5)
    hanging: set[int] = set()

    async def serve(port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError, EOFError):
            while head := await reader.readuntil(b"\r\n\r\n"):
                if port not in hanging:
                    body = b'{"metadata":{"resourceVersion":"1"},"items":[{"port":%d}]}' % port
                    if b"watch=true" in head and port == second:
                        body = EVENT % port
                    writer.write(
                        b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n" % len(body) + body
                    )

    first, second = free_port(), free_port()
    servers = FailoverList(ServerAddress("127.0.0.1", port) for port in (first, second))
    destination = Destination("the servers", "", None, "", None, None, failover=servers)
    api = client.KubernetesClient(ClientConfig(destination, "", ""))
    reconnector = reconnection.Reconnector(api, print)
    async with (
        await asyncio.start_server(partial(serve, first), "127.0.0.1", first),
        await asyncio.start_server(partial(serve, second), "127.0.0.1", second),
        aclosing(watch_object(api, PODS, "default", "a", reconnector)) as versions,
        asyncio.timeout(20),
    ):
        with closing(api):
            assert (await anext(versions))["port"] == first
            hanging.add(first)
            assert (await anext(versions))["port"] == second
