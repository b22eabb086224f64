"""Python's HTTP parsers accept or reject random messages, in linear time and bounded memory."""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from functools import partial
from random import Random  # noqa: TID251 - seeded
from typing import TYPE_CHECKING

import pytest
from tests.support.cost import peak_bytes
from tests.support.effort import EFFORT, tries
from tests.support.network.random_http1 import REQUEST_LINES, STATUS_LINES, random_message

from decube.kit.http import messages
from decube.kit.http.server import API_LIMITS, _RequestParser

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

PEAK_BYTES_MAX = 4 << 20
CPU_S_PER_MESSAGE_MAX = 0.01
CPU_S_PER_BYTE_MAX = 2e-6


async def parse_requests(reader: asyncio.StreamReader) -> None:
    parser = _RequestParser(API_LIMITS.request_bytes_max)
    while await parser.read(reader):
        pass


async def parse_request_head(reader: asyncio.StreamReader) -> None:
    await messages.read_request_head(reader)


async def parse_response(reader: asyncio.StreamReader) -> None:
    _, headers, _ = await messages.read_final_response_head(reader)
    async for _ in messages.read_response_body(reader, headers):
        pass


async def feed(
    parse: Callable[[asyncio.StreamReader], Awaitable[None]], message: bytes, size: int
) -> bool:
    """Return whether a message that arrives in pieces is valid. Other errors fail the test."""
    reader = asyncio.StreamReader()
    parsing = asyncio.ensure_future(parse(reader))
    for start in range(0, len(message), size):
        if not parsing.done():
            reader.feed_data(message[start : start + size])
            await asyncio.sleep(0)
    reader.feed_eof()
    with suppress(EOFError, messages.MalformedMessage):
        await parsing
        return True
    return False


@pytest.mark.parametrize(
    ("parse", "start_lines"),
    [
        (parse_requests, REQUEST_LINES),
        (parse_request_head, REQUEST_LINES),
        (parse_response, STATUS_LINES),
    ],
    ids=["requests", "request head", "response"],
)
async def test_random_messages_cost_no_more_than_their_size(
    parse: Callable[[asyncio.StreamReader], Awaitable[None]], start_lines: tuple[bytes, ...]
) -> None:
    outcomes = set()
    for seed in range(tries(quick=150, slow=5_000)):
        chance = Random(seed)  # noqa: S311 - not for secrets
        message = random_message(chance, start_lines)
        work = partial(feed, parse, message, chance.choice((200, 5_000, 1 << 20)))
        assert await peak_bytes(work) < PEAK_BYTES_MAX, f"seed {seed}"
        began_s = time.thread_time()
        outcomes.add(await work())
        allowed_s = CPU_S_PER_MESSAGE_MAX + len(message) * CPU_S_PER_BYTE_MAX
        assert EFFORT == 1 or time.thread_time() - began_s < allowed_s, f"seed {seed}"
    assert outcomes == {True, False}
