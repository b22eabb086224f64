"""The response of an agent reaches the client, and one that breaks off does not look complete."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from decube.apiserver.streaming.agent_connections import (
    AgentConnection,
    relay_agent_response_to_client,
)
from decube.serving.rest.transport.connection import EXCHANGE

FRAMED = b"[200,[],true]\n\0\0\0\3one\0\0\0\4 two\0\0\0\0"


@pytest.mark.parametrize("chunk_bytes", [1, 5, 100])
@pytest.mark.parametrize(
    ("stream", "expected"),
    [
        (FRAMED, b"one two<end>"),
        (FRAMED[:-1], b"one two<abort>"),
        (FRAMED[:-4], b"one two<abort>"),
        (FRAMED[:-5], b"one tw<abort>"),
        (b"[200,[]]\nwithout frames", b"without frames<end>"),
    ],
)
async def test_only_a_complete_body_is_ended(
    stream: bytes, expected: bytes, chunk_bytes: int
) -> None:
    received: asyncio.Queue[bytes] = asyncio.Queue()
    for start in range(0, len(stream), chunk_bytes):
        received.put_nowait(stream[start : start + chunk_bytes])
    received.put_nowait(b"")
    sent = bytearray()

    async def send(message: dict[str, Any]) -> None:
        if "body" in message:
            sent.extend(message["body"] if message.get("more_body") else b"<end>")

    exchange = SimpleNamespace(
        get=received.get,
        abort=lambda: sent.extend(b"<abort>"),
        set_on_disconnect=lambda _: None,
        allow_pause=lambda _: None,
    )
    scope = {"extensions": {EXCHANGE: exchange}}
    await relay_agent_response_to_client(AgentConnection(scope, send), scope, send)
    assert sent == expected
