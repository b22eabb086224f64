"""The head of a response is read exactly, and anything but HTTP is rejected."""

from __future__ import annotations

import asyncio

import pytest

from decube.kit.http.messages import (
    HEAD_BYTES_MAX,
    MalformedMessage,
    encode_request_head,
    read_final_response_head,
    read_request_head,
    read_response_body,
    read_response_head,
)

CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"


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
        (b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n", MalformedMessage),
        (b"HTTP/1.1 200 OK\r\n" + b"x: 1\r\n" * HEAD_BYTES_MAX + b"\r\n", MalformedMessage),
    ],
    ids=["empty", "truncated", "other protocol", "long status", "two lengths", "too many headers"],
)
async def test_an_invalid_head_is_rejected(content: bytes, error: type[Exception]) -> None:
    with pytest.raises(error):
        await read_response_head(stream_of(content))


async def body_of(response: bytes) -> bytes:
    reader = stream_of(response)
    status, headers, _ = await read_final_response_head(reader)
    assert status == 200
    return b"".join([piece async for piece in read_response_body(reader, headers)])


@pytest.mark.parametrize(
    "response",
    [
        b"HTTP/1.1 200 OK\n\nok",
        b"HTTP/1.0  200\nContent-Length: 2\n\nok\n",
        b"HTTP/1.1 200 OK\r\nContent Type: text/plain\r\nA: 1\r\n 2\r\n\r\nok",
        b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\ncontent-length:2\r\n\r\nok",
        (
            b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\nTransfer-Encoding: chunked\r\n\r\n"
            b"2 \r\nok\r\n0\r\n\r\n"
        ),
        CHUNKED + b"1;a=b\r\no\r\n1\r\nk\r\n0\r\nTrailer: 1\r\n\r\n" + CHUNKED + b"1\r\n!\r\n",
    ],
    ids=["echo", "spaces", "odd headers", "length twice", "length and chunks", "more after it"],
)
async def test_the_response_of_a_simple_server_is_accepted_as_in_go(response: bytes) -> None:
    """A liveness probe that passes in Kubernetes must not restart the container."""
    assert await body_of(response) == b"ok"


@pytest.mark.parametrize(
    ("chunks", "error"),
    [
        (b"2\r\nok\r\n", EOFError),
        (b"x\r\n", MalformedMessage),
        (b"1\r\nok\r\n0\r\n\r\n", MalformedMessage),
        (b"0\r\nTrailer: " + b"x" * 2 * HEAD_BYTES_MAX, MalformedMessage),
    ],
    ids=["truncated", "no size", "wrong size", "endless trailer"],
)
async def test_invalid_chunks_are_rejected(chunks: bytes, error: type[Exception]) -> None:
    with pytest.raises(error):
        await body_of(CHUNKED + chunks)
