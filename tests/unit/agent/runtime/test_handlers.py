"""HTTP probes follow redirects on their own host."""

from __future__ import annotations

import asyncio
import socket
from contextlib import closing
from typing import TYPE_CHECKING, cast
from unittest.mock import Mock

import pytest

from decube.agent.runtime.handlers import LifecycleHookRunner, ProbeOrHookTarget, run_probe_or_hook
from decube.kit.errors import Internal
from decube.kit.http.messages import encode_response_head, read_request_head

if TYPE_CHECKING:
    from decube.cri.client import ContainerRuntime

RESPONSES = {
    "/ok?a=b": (200, ""),
    "/broken": (500, ""),
    "/to/ok": (302, "../ok?a=b"),
    "/to/broken": (308, "http://127.0.0.1:{port}/broken"),
    "/to/elsewhere": (302, "http://localhost:{port}/broken"),
    "/loop": (301, "/loop"),
}


async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    status, location = RESPONSES[(await read_request_head(reader))[0]]
    port = writer.get_extra_info("sockname")[1]
    headers = [("Location", location.format(port=port)), ("Content-Length", "5")]
    writer.write(encode_response_head(status, headers) + b"Found")
    writer.close()


@pytest.mark.parametrize(
    ("path", "failure", "warning_count"),
    [
        ("to/ok", "", 0),
        ("/to/broken", "HTTP probe failed with statuscode: 500", 0),
        ("/to/elsewhere", "", 1),
        ("/loop", "stopped after 10 redirects", 0),
    ],
)
async def test_the_last_response_counts(path: str, failure: str, warning_count: int) -> None:
    target = ProbeOrHookTarget(cast("ContainerRuntime", None), "", "127.0.0.1", {})
    warnings: list[str] = []
    async with await asyncio.start_server(respond, "127.0.0.1") as server:
        port = server.sockets[0].getsockname()[1]
        result = await run_probe_or_hook(
            {"httpGet": {"port": port, "path": path}}, target, 30, warnings.append
        )
    assert result == failure
    assert warnings == ["Probe terminated redirects, Response body: Found"] * warning_count


async def test_a_probe_skips_interim_responses() -> None:
    """It failed with the status 103 of a server that sends Early Hints."""

    async def hint(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(encode_response_head(103, [("Link", "</a.css>; rel=preload")]))
        await respond(reader, writer)

    target = ProbeOrHookTarget(cast("ContainerRuntime", None), "", "127.0.0.1", {})
    async with await asyncio.start_server(hint, "127.0.0.1") as server:
        port = server.sockets[0].getsockname()[1]
        assert not await run_probe_or_hook({"httpGet": {"port": port, "path": "to/ok"}}, target, 30)


@pytest.mark.parametrize("action", ["httpGet", "tcpSocket"])
async def test_a_closed_port_is_reported_as_by_the_kubelet(action: str) -> None:
    target = ProbeOrHookTarget(cast("ContainerRuntime", None), "", "127.0.0.1", {})
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        port = closed.getsockname()[1]
        result = await run_probe_or_hook({action: {"port": port}}, target, 30)
    assert result == f"dial tcp 127.0.0.1:{port}: connect: connection refused"


async def test_any_response_completes_a_hook() -> None:
    """The container was killed."""
    async with await asyncio.start_server(respond, "127.0.0.1") as server:
        port = server.sockets[0].getsockname()[1]
        assert not await LifecycleHookRunner(Mock(), Mock()).run_post_start_hook(
            {"status": {"podIP": "127.0.0.1"}},
            {
                "name": "a",
                "lifecycle": {"postStart": {"httpGet": {"port": port, "path": "broken"}}},
            },
            "a-0",
        )


@pytest.mark.parametrize("sender", ["probe", "lifecycle"])
async def test_headers_are_spelled_as_by_the_kubelet(sender: str) -> None:
    """Their names were in lower case, and hooks called themselves probes."""
    heads: list[bytes] = []

    async def record(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        heads.append(await reader.readuntil(b"\r\n\r\n"))
        writer.close()

    target = ProbeOrHookTarget(cast("ContainerRuntime", None), "", "127.0.0.1", {})
    async with await asyncio.start_server(record, "127.0.0.1") as server:
        port = server.sockets[0].getsockname()[1]
        await run_probe_or_hook(
            {"httpGet": {"port": port, "httpHeaders": [{"name": "x-b3ID", "value": "a"}]}},
            target,
            30,
            is_hook=sender == "lifecycle",
        )
    assert f"\r\nUser-Agent: kube-{sender}/".encode() in heads[0]
    assert b"\r\nX-B3id: a\r\n" in heads[0]


async def probe_with_body(body: bytes, *, stalls: bool = False, is_hook: bool = False) -> str:
    """Probe a server that announces a megabyte, sends `body`, and then stalls or disconnects."""
    has_ended = asyncio.Event()

    async def send_part(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            await read_request_head(reader)
            writer.write(encode_response_head(200, [("Content-Length", "1000000")]) + body)
            if stalls:
                await has_ended.wait()

    target = ProbeOrHookTarget(cast("ContainerRuntime", None), "", "127.0.0.1", {})
    async with await asyncio.start_server(send_part, "127.0.0.1") as server:
        port = server.sockets[0].getsockname()[1]
        try:
            return await run_probe_or_hook({"httpGet": {"port": port}}, target, 30, is_hook=is_hook)
        finally:
            has_ended.set()


async def test_a_truncated_body_is_no_result() -> None:
    """It made the container ready."""
    with pytest.raises(Internal, match="body"):
        await probe_with_body(b"part")


async def test_a_probe_reads_10_kib_of_a_body_and_a_hook_needs_none() -> None:
    assert not await probe_with_body(b"x" * 10240, stalls=True)
    assert not await probe_with_body(b"", stalls=True, is_hook=True)


async def test_a_followed_redirect_needs_no_body() -> None:
    """A broken body hid the failure of the redirect's target, so the probe never failed."""

    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            path, _ = await read_request_head(reader)
            headers = [("Location", "/health"), ("Content-Length", "10")]
            writer.write(encode_response_head(302 if path == "/" else 500, headers))

    target = ProbeOrHookTarget(cast("ContainerRuntime", None), "", "127.0.0.1", {})
    async with await asyncio.start_server(respond, "127.0.0.1") as server:
        port = server.sockets[0].getsockname()[1]
        assert "500" in await run_probe_or_hook({"httpGet": {"port": port}}, target, 30)
