"""The gRPC protocol on the core's HTTP server, with grpcio and raw frames as clients."""

from __future__ import annotations

import asyncio
import json
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import grpc
import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.descriptor_pool import Default
from google.protobuf.wrappers_pb2 import StringValue
from grpc_reflection.v1alpha import reflection, reflection_pb2, reflection_pb2_grpc
from tests.integration.grpc.test_pods import failure, info
from tests.support.api import ANY_PORT, NODE, WAIT_S_MAX
from tests.support.network import http2
from tests.support.network.http2 import Kind, RawConnection
from tests.support.waiting import wait_until

from decube.access.permissions import PUBLIC
from decube.kit.errors import NotFound, Unavailable
from decube.kit.net.addresses import ALL_INTERFACES, Address
from decube.serving.grpc.dependencies import GrpcDependencies, GrpcOptions
from decube.serving.grpc.server import GrpcServer
from decube.serving.part import Caller, GrpcCall, Part

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

_TYPES = dict.fromkeys(("input_type", "output_type"), ".google.protobuf.StringValue")
_METHODS = [{"name": "Unary", **_TYPES}, {"name": "Stream", "server_streaming": True, **_TYPES}]
Default().Add(
    FileDescriptorProto(
        name="test/echo.proto",
        package="test",
        dependency=[StringValue.DESCRIPTOR.file.name],
        service=[{"name": "Echo", "method": _METHODS}],
    )
)
CODEC = (StringValue.SerializeToString, StringValue.FromString)
STREAM_LENGTH = 200
QUICK_PINGS = {"keep_alive_interval_s": 0.05, "keep_alive_timeout_s": 1.0}


class Echo(Part):
    """A service that returns its request, with its server and a client."""

    server: GrpcServer
    channel: grpc.aio.Channel

    def __init__(self) -> None:
        self.errors: list[Exception] = []
        self.started, self.released, self.ended = (asyncio.Event() for _ in range(3))
        self.client_address = ""
        self.streamed = 0

    def grpc_methods(self) -> dict[str, GrpcCall]:
        return {
            "test.Echo/Unary": GrpcCall(run=self._unary, permission=PUBLIC, gets_caller=True),
            "test.Echo/Stream": GrpcCall(run=self._stream, permission=PUBLIC),
        }

    def call(self, text: str, **options: object) -> grpc.aio.UnaryUnaryCall:
        method = self.channel.unary_unary("/test.Echo/Unary", *CODEC)
        return method(StringValue(value=text), timeout=WAIT_S_MAX, **options)

    def stream(self, text: str) -> grpc.aio.UnaryStreamCall:
        return self.channel.unary_stream("/test.Echo/Stream", *CODEC)(StringValue(value=text))

    async def _unary(self, request: StringValue, caller: Caller) -> StringValue:
        self.client_address = caller.address
        if self.errors:
            raise self.errors.pop()
        if request.value == "wait":
            self.started.set()
            try:
                await self.released.wait()
            finally:
                self.ended.set()
        return request

    async def _stream(self, request: StringValue, _: Caller) -> AsyncIterator[StringValue]:
        for _ in range(STREAM_LENGTH):
            self.streamed += 1
            yield request
        if self.errors:
            raise self.errors.pop()


@asynccontextmanager
async def served(*client_options: tuple[str, object], **changes: object) -> AsyncIterator[Echo]:
    echo, options = Echo(), replace(GrpcOptions(listen=ANY_PORT), **changes)
    echo.server = GrpcServer(GrpcDependencies(parts=[echo], node=NODE, options=options))
    target = f"127.0.0.1:{(await echo.server.start()).port}"
    try:
        async with (
            asyncio.timeout(WAIT_S_MAX),
            grpc.aio.insecure_channel(target, client_options) as echo.channel,
        ):
            yield echo
    finally:
        await echo.server.stop(0)


def raw_call(
    body: bytes,
    *more: bytes,
    content_type: bytes = b"application/grpc",
    flags: int = http2.END_STREAM,
) -> bytes:
    fields = {b":method": b"POST", b":scheme": b"http", b":path": b"/test.Echo/Unary"}
    fields |= {b":authority": b"test", b"content-type": content_type}
    head = b"".join((*(http2.field(*field) for field in fields.items()), *more))
    start = http2.frame(Kind.HEADERS, http2.END_HEADERS, 1, head)
    return http2.HELLO + start + http2.frame(Kind.DATA, flags, 1, body)


async def frames_until_disconnected(echo: Echo) -> list[int]:
    """Connect as a client that acknowledges nothing."""
    with RawConnection(str(echo.server.address)) as client:
        return [kind for kind, _, _ in await asyncio.to_thread(list, client.frames())]


@pytest.mark.parametrize("compression", list(grpc.Compression))
async def test_the_size_limit_applies_to_the_plain_message(compression: grpc.Compression) -> None:
    async with served() as echo:
        text = "x" * 1_000_000
        assert (await echo.call(text, compression=compression)).value == text
        too_large = echo.call(2 * text, compression=compression)
        await failure(too_large, grpc.StatusCode.RESOURCE_EXHAUSTED)


@pytest.mark.parametrize("authority", ["a:1,b:2", "run%2Fapi.sock"])
async def test_any_authority_and_binary_metadata_are_accepted(authority: str) -> None:
    async with served(("grpc.default_authority", authority)) as echo:
        for _ in range(3):
            assert await echo.call("a", metadata=[("trace-bin", bytes(range(256)))])


@pytest.mark.parametrize("host", [ALL_INTERFACES, "localhost"])
async def test_an_ipv4_client_has_its_plain_address(host: str) -> None:
    async with served(listen=Address(host, 0)) as echo:
        await echo.call("a")
        assert (echo.server.address.host, echo.client_address) == (host, "127.0.0.1")


async def test_an_error_has_its_text_and_details_also_after_messages() -> None:
    async def read_stream(text: str) -> None:
        async for _ in echo.stream(text):
            pass

    async with served() as echo:
        for call in (echo.call, read_stream):
            echo.errors.append(NotFound("100%25 größer\n"))
            error = await failure(call("a"), grpc.StatusCode.NOT_FOUND)
            assert (error.details(), info(error).reason) == ("100%25 größer\n", NotFound.code)


async def test_the_retry_policy_of_a_client_applies_to_errors() -> None:
    policy = {"maxAttempts": 2, "retryableStatusCodes": ["UNAVAILABLE"], "backoffMultiplier": 1}
    policy |= {"initialBackoff": "0.01s", "maxBackoff": "0.01s"}
    config = {"methodConfig": [{"name": [{}], "retryPolicy": policy}]}
    async with served(("grpc.service_config", json.dumps(config))) as echo:
        echo.errors.append(Unavailable("not yet"))
        assert (await echo.call("a")).value == "a"


async def test_a_cancelled_call_ends_its_handler_and_no_longer_counts() -> None:
    async with served(calls_max=1) as echo:
        call = echo.call("wait")
        await echo.started.wait()
        call.cancel()
        await echo.ended.wait()
        await echo.call("a")


async def test_the_server_enforces_a_deadline_that_the_client_does_not() -> None:
    request = http2.message(StringValue(value="wait").SerializeToString())
    sent = raw_call(request, http2.field(b"grpc-timeout", b"200m"))
    async with served() as echo:
        with RawConnection(str(echo.server.address), sent):
            await echo.ended.wait()


@pytest.mark.parametrize(
    "sent",
    [
        raw_call(b""),
        raw_call(http2.message(b"", length=1)),
        raw_call(http2.message(b""), content_type=b"text/plain"),
    ],
    ids=["no message", "truncated", "not gRPC"],
)
async def test_an_invalid_call_gets_a_response_without_its_handler(sent: bytes) -> None:
    async with served() as echo:
        with RawConnection(str(echo.server.address), sent) as client:
            is_head = (kind == Kind.HEADERS for kind, _, _ in client.frames())
            assert await asyncio.to_thread(any, is_head)
        assert not echo.client_address


@pytest.mark.parametrize("sent", [b"", http2.message(b"a", length=2)], ids=["none", "a part"])
async def test_a_message_that_does_not_arrive_ends_its_call(sent: bytes) -> None:
    """Such a call had no deadline."""
    async with served(message_timeout_s=0.05) as echo:
        with RawConnection(str(echo.server.address), raw_call(sent, flags=0)) as client:
            heads = (head for kind, _, head in client.frames() if kind == Kind.HEADERS)
            assert b"did not arrive within 0.05 s" in await asyncio.to_thread(next, heads)


async def test_a_stream_that_is_never_read_is_reset() -> None:
    async with served(("grpc.http2.bdp_probe", 0), stall_timeout_s=0.05) as echo:
        unread = echo.stream("x" * 50_000)
        await asyncio.to_thread(wait_until, lambda: echo.streamed, "the stream has begun")
        (listener,) = echo.server._listeners
        await asyncio.to_thread(wait_until, lambda: listener.usage[1][1] < 32 << 10, "it is reset")
        assert echo.streamed < STREAM_LENGTH
        unread.cancel()


async def test_calls_above_the_streams_of_a_connection_wait() -> None:
    async with served(streams_per_connection_max=3) as echo:
        texts = [str(number) for number in range(300)]
        assert [sent.value for sent in await asyncio.gather(*map(echo.call, texts))] == texts


async def test_idle_and_unread_streams_outlive_clients_that_ignore_pings() -> None:
    request = reflection_pb2.ServerReflectionRequest(list_services="")
    client_options = ("grpc.http2.bdp_probe", 0), ("grpc.keepalive_time_ms", 100)
    async with served(*client_options, **QUICK_PINGS) as echo:
        unread = echo.stream("x" * 50_000)
        idle = reflection_pb2_grpc.ServerReflectionStub(echo.channel).ServerReflectionInfo()
        await idle.write(request)
        listed = await idle.read()
        for _ in range(2):  # longer than all of the server's timeouts
            assert Kind.PING in await frames_until_disconnected(echo)
        assert echo.streamed < STREAM_LENGTH, "the handler waits for its client"
        assert len([None async for _ in unread]) == STREAM_LENGTH
        await idle.write(request)
        assert await idle.read() == listed
        await idle.done_writing()
        assert await idle.code() is grpc.StatusCode.OK


async def test_a_stop_finishes_running_calls() -> None:
    async with served() as echo:
        call = echo.call("wait")
        await echo.started.wait()
        stopping = asyncio.create_task(echo.server.stop(WAIT_S_MAX))
        await echo.channel.wait_for_state_change(grpc.ChannelConnectivity.READY)
        echo.released.set()
        assert (await call).value == "wait"
        await stopping


async def test_a_stop_cancels_calls_after_its_timeout() -> None:
    async with served() as echo:
        call = echo.call("wait")
        await echo.started.wait()
        await echo.server.stop(0)
        await failure(call, grpc.StatusCode.UNAVAILABLE)
        assert echo.ended.is_set()


async def test_reflection_responds_like_that_of_grpcio() -> None:
    asked: list[dict[str, Any]] = [
        {},
        {"list_services": ""},
        *({"file_by_filename": name} for name in ("test/echo.proto", "absent")),
        *({"file_containing_symbol": name} for name in ("test.Echo", "test.Echo.Unary", "absent")),
        *({"all_extension_numbers_of_type": name} for name in ("proto.Pod", "absent")),
        {"file_containing_extension": {"containing_type": "proto.Pod", "extension_number": 1}},
    ]
    requests = [reflection_pb2.ServerReflectionRequest(**fields) for fields in asked]
    names = ("test.Echo", "grpc.health.v1.Health", reflection.SERVICE_NAME)
    expected = reflection.ReflectionServicer(names).ServerReflectionInfo(requests, None)
    async with served() as echo:
        call = reflection_pb2_grpc.ServerReflectionStub(echo.channel).ServerReflectionInfo(requests)
        assert [response async for response in call] == list(expected)
