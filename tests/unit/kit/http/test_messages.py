"""The head of a response is read exactly, and anything but HTTP is rejected."""

from __future__ import annotations

import asyncio

import pytest

from decube.kit.http.messages import (
    HEAD_BYTES_MAX,
    MalformedMessage,
    encode_request_head,
    read_request_head,
    read_response_head,
)


def stream_of(content: bytes) -> asyncio.StreamReader:
    reader = asyncio.StreamReader()
    reader.feed_data(content)
    reader.feed_eof()
    return reader


async def test_the_bytes_after_a_head_stay_in_the_stream() -> None:
    reader = stream_of(b"HTTP/1.1 101 Switching Protocols\r\nUpgrade:  SPDY/3.1\r\n\r\n\x80\x03")
    assert await read_response_head(reader) == (101, [("Upgrade", "SPDY/3.1")])
    assert await reader.read() == b"\x80\x03"


async def test_an_encoded_request_is_read_back() -> None:
    headers = [("host", "a:80"), ("x", "1"), ("x", "2")]
    reader = stream_of(encode_request_head("POST", "/a?b=c", headers))
    assert await read_request_head(reader) == ("/a?b=c", headers)


@pytest.mark.parametrize(
    ("content", "error"),
    [
        (b"", EOFError),
        (b"HTTP/1.1 200 OK\r\nx: 1\r\n", EOFError),
        (b"SSH-2.0-OpenSSH\r\n", MalformedMessage),
        (b"HTTP/1.1 2000 OK\r\n\r\n", MalformedMessage),
        (b"HTTP/1.1 200 OK\r\n" + b"x: 1\r\n" * HEAD_BYTES_MAX + b"\r\n", MalformedMessage),
    ],
    ids=["empty", "truncated", "other protocol", "long status", "too many headers"],
)
async def test_an_invalid_head_is_rejected(content: bytes, error: type[Exception]) -> None:
    with pytest.raises(error):
        await read_response_head(stream_of(content))
