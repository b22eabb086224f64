"""gRPC's encoding of messages, timeouts and statuses."""

from __future__ import annotations

import gzip
import zlib

import pytest
from tests.support.network.http2 import message

from decube.kit.grpc.status import StatusCode
from decube.serving.grpc.wire import CallError, MessageDecoder, parse_timeout_s

LARGEST = b"x" * 100
PACKED = gzip.compress(LARGEST, mtime=0)


def decode(body: bytes, encoding: str = "", step: int = 1) -> list[bytes]:
    decoder, messages = MessageDecoder(encoding, len(LARGEST)), []
    for at in range(0, len(body), step):
        decoder.feed(body[at : at + step])
        for taken in iter(decoder.take, None):
            messages += [decoder.decompress(taken) if decoder.is_compressed else taken]
    assert decoder.is_empty
    return messages


@pytest.mark.parametrize("step", [1, 7, 1000])
def test_messages_are_found_wherever_the_body_is_split(step: int) -> None:
    body = message(b"") + message(PACKED, compressed=1) + message(LARGEST)
    assert decode(body, "gzip", step) == [b"", LARGEST, LARGEST]


@pytest.mark.parametrize(
    ("body", "encoding", "code"),
    [
        (message(b"", length=101), "", "RESOURCE_EXHAUSTED"),
        (message(zlib.compress(LARGEST + b"x"), compressed=1), "deflate", "RESOURCE_EXHAUSTED"),
        (message(PACKED, compressed=2), "gzip", "INTERNAL"),
        (message(PACKED, compressed=1), "", "INTERNAL"),
        (message(PACKED, compressed=1), "deflate", "INTERNAL"),
        (message(PACKED[:-1], compressed=1), "gzip", "INTERNAL"),
        (message(PACKED + b"x", compressed=1), "gzip", "INTERNAL"),
        (message(PACKED, compressed=1), "snappy", "UNIMPLEMENTED"),
    ],
)
def test_an_invalid_message_is_rejected(body: bytes, encoding: str, code: str) -> None:
    with pytest.raises(CallError) as rejected:
        decode(body, encoding)
    assert rejected.value.code.name == code


@pytest.mark.parametrize(
    ("value", "seconds"),
    [("2H", 7200), ("2M", 120), ("2S", 2), ("2m", 2e-3), ("2u", 2e-6), ("2n", 2e-9), ("", None)],
)
def test_a_timeout_has_a_unit(value: str, seconds: float | None) -> None:
    assert parse_timeout_s(value) == seconds


@pytest.mark.parametrize("value", ["5", "S", "-1S", "1.5S", "1s", "9" * 400 + "S"])
def test_a_malformed_timeout_is_rejected(value: str) -> None:
    with pytest.raises(CallError):
        parse_timeout_s(value)


def test_a_status_is_encoded_as_valid_http_fields() -> None:
    assert CallError(StatusCode.NOT_FOUND, " 5% ü\n ", b"\xff").trailers() == [
        (b"grpc-status", b"5"),
        (b"grpc-message", b"%205%25 %C3%BC%0A%20"),
        (b"grpc-status-details-bin", b"/w"),
    ]
