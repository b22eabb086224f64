"""The client of Unix sockets, with grpcio as its server."""

from __future__ import annotations

import asyncio
import socket
from contextlib import asynccontextmanager, closing
from typing import TYPE_CHECKING

import grpc
import pytest

from decube.cri.rpc import SocketClient, is_deadline_exceeded, is_unreachable
from decube.kit.errors import Closed, Unavailable, Unimplemented
from decube.pb.cri import runtime_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

VERSION = (pb.VersionRequest(), pb.VersionResponse)
HANGING = (pb.StatusRequest(), pb.StatusResponse)
NAME = "x" * (5 << 20)
"""Above gRPC's default limit, like a list of many pods."""


@pytest.fixture
def path(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("rpc") / "cri.sock"


@pytest.fixture
async def client(path: Path) -> AsyncIterator[SocketClient]:
    with closing(SocketClient(path)) as opened:
        yield opened


@asynccontextmanager
async def serving(path: Path) -> AsyncIterator[asyncio.Event]:
    """Yield an event that is set when a call hangs."""
    hangs = asyncio.Event()

    async def version(*_: object) -> bytes:
        return pb.VersionResponse(runtime_name=NAME).SerializeToString()

    async def status(*_: object) -> None:
        hangs.set()
        await asyncio.Event().wait()

    async def events(requests: AsyncIterator[bytes], _: object) -> AsyncIterator[bytes]:
        assert [request async for request in requests] == [b""], "the client ends its side"
        for _ in range(3):
            yield b""

    async def list_containers(_: object, context: grpc.aio.ServicerContext) -> None:
        await context.abort(grpc.StatusCode.UNKNOWN, "server is not initialized yet")

    methods = {
        "ListContainers": grpc.unary_unary_rpc_method_handler(list_containers),
        "Version": grpc.unary_unary_rpc_method_handler(version),
        "Status": grpc.unary_unary_rpc_method_handler(status),
        "GetContainerEvents": grpc.stream_stream_rpc_method_handler(events),
    }
    service = grpc.method_handlers_generic_handler("runtime.v1.RuntimeService", methods)
    server = grpc.aio.server(handlers=[service])
    server.add_insecure_port(f"unix://{path}")
    await server.start()
    try:
        yield hangs
    finally:
        await server.stop(None)


async def test_the_first_calls_after_a_restart_succeed(client: SocketClient, path: Path) -> None:
    for _ in range(2):
        with pytest.raises(Unavailable) as failed:
            await client.call(*VERSION)
        assert is_unreachable(failed.value)
        async with serving(path) as hangs:
            for response in await asyncio.gather(*(client.call(*VERSION) for _ in range(3))):
                assert response.runtime_name == NAME
            running = asyncio.create_task(client.call(*HANGING))
            await hangs.wait()
        with pytest.raises(Unavailable):
            await running


async def test_a_starting_containerd_is_unavailable(client: SocketClient, path: Path) -> None:
    """A job failed if its executor asked while containerd was recovering its containers."""
    async with serving(path):
        with pytest.raises(Unavailable):
            await client.call(pb.ListContainersRequest(), pb.ListContainersResponse)


async def test_a_stream_ends_with_that_of_the_server(client: SocketClient, path: Path) -> None:
    async with serving(path):
        events = client.stream(pb.GetEventsRequest(), pb.ContainerEventResponse)
        assert len([event async for event in events]) == 3


async def test_failed_calls_tell_their_kind(client: SocketClient, path: Path) -> None:
    async with serving(path):
        with pytest.raises(Unimplemented):
            await client.call(pb.ExecRequest(), pb.StreamResponse)
        with pytest.raises(Unavailable) as late:
            await client.call(*HANGING, timeout_s=0.05)
        assert is_deadline_exceeded(late.value)


async def test_a_frozen_server_is_unreachable(client: SocketClient, path: Path) -> None:
    with (
        socket.create_server(str(path), family=socket.AF_UNIX),
        pytest.raises(Unavailable, match=r"cannot connect to .*cri\.sock: timed out"),
    ):
        await client.call(*VERSION, timeout_s=0.05)


async def test_closing_ends_running_and_later_calls(client: SocketClient, path: Path) -> None:
    async with serving(path) as hangs:
        running = asyncio.create_task(client.call(*HANGING))
        await hangs.wait()
        client.close()
        for call in (running, client.call(*VERSION)):
            with pytest.raises(Closed):
                await call
