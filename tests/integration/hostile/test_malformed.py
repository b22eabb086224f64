"""Malformed HTTP/2, gRPC and protobuf end only their own call or connection."""

from __future__ import annotations

from typing import TYPE_CHECKING

import grpc
import pytest
from tests.support.network.http2 import (
    ACK,
    END_HEADERS,
    END_STREAM,
    PADDED,
    PREFACE,
    TIMEOUT_S,
    WITH_PRIORITY,
    Kind,
    RawConnection,
    begin_call,
    field,
    frame,
    head_of,
    message,
    whole_call,
)

from decube.pb.etcd import rpc_pb2 as pb

if TYPE_CHECKING:
    from tests.integration.hostile.conftest import Unharmed
    from tests.support.node import NodeProcess

HEAD = head_of("KV/Range")
KEY = b"\x0a\x01k"
GARBAGE = bytes(range(256)) * 64

# Errors after which the server closes the connection.
CLOSED = {
    "a frame of 16 MiB": frame(Kind.DATA, 0, 1, b"x" * 100, length=(1 << 24) - 1),
    "garbage": GARBAGE,
    "data without a stream": frame(Kind.DATA, 0, 0, b"x"),
    "data of a stream that is not open": frame(Kind.DATA, 0, 5, b"x"),
    "a call on a stream of the server": frame(Kind.HEADERS, END_HEADERS, 2, HEAD),
    "a call without a stream": frame(Kind.HEADERS, END_HEADERS, 0, HEAD),
    "a continuation without headers": frame(Kind.CONTINUATION, END_HEADERS, 1, HEAD),
    "data between headers": frame(Kind.HEADERS, 0, 1, HEAD) + frame(Kind.DATA, 0, 1, b"x"),
    "a window that overflows": frame(Kind.WINDOW_UPDATE, 0, 0, b"\x7f\xff\xff\xff"),
    "a window update of 0": frame(Kind.WINDOW_UPDATE, 0, 0, b"\0\0\0\0"),
    "half a window update": frame(Kind.WINDOW_UPDATE, 0, 0, b"\0"),
    "settings of odd length": frame(Kind.SETTINGS, payload=b"\0\x03\0"),
    "settings of a stream": frame(Kind.SETTINGS, 0, 1, b"\0\x03\0\0\0\x10"),
    "an acknowledgement with settings": frame(Kind.SETTINGS, ACK, 0, b"\0\x03\0\0\0\x10"),
    "a window above the maximum": frame(Kind.SETTINGS, payload=b"\0\x04\xff\xff\xff\xff"),
    "a ping of odd length": frame(Kind.PING, payload=b"abc"),
    "a push": frame(Kind.PUSH_PROMISE, END_HEADERS, 1, b"\0\0\0\x02" + HEAD),
    "a reset of an unknown stream": frame(Kind.RST_STREAM, 0, 99, b"\0\0\0\x08"),
    "headers with an unknown index": frame(
        Kind.HEADERS, END_HEADERS, 1, b"\xff\xff\xff\xff\xff\x0f"
    ),
    "incomplete headers": frame(Kind.HEADERS, END_HEADERS, 1, HEAD[:-3]),
    "a table size of 4 GiB": frame(Kind.HEADERS, END_HEADERS, 1, b"\x3f\xff\xff\xff\xff\x0f"),
    "more padding than payload": frame(Kind.HEADERS, END_HEADERS | PADDED, 1, b"\xff" + HEAD[:9]),
    "headers above the limit": frame(Kind.HEADERS, 0, 1, head_of("KV/Range"))
    + frame(Kind.CONTINUATION, 0, 1, field(b"a", b"x" * 16_000)) * 30,
}

# Errors of one stream, or ignored frames: the connection stays open.
LEFT_OPEN = {
    "an unknown frame type": frame(0xEE, 0xFF, 0, b"what is this?"),
    "an unknown setting": frame(Kind.SETTINGS, payload=b"\xee\xee\0\0\0\x01"),
    "a stream that depends on itself": frame(Kind.PRIORITY, 0, 1, b"\0\0\0\x01\x10"),
    "a call that depends on another": frame(
        Kind.HEADERS, END_HEADERS | END_STREAM | WITH_PRIORITY, 1, b"\0\0\0\x07\x10" + HEAD
    ),
    "a header of the connection": begin_call(1, "KV/Range", field(b"connection", b"close")),
    "a head without a path": frame(
        Kind.HEADERS, END_HEADERS | END_STREAM, 1, field(b":method", b"POST")
    ),
    "headers of 300 KB": frame(Kind.HEADERS, 0, 1, head_of("KV/Range"))
    + frame(Kind.CONTINUATION, 0, 1, field(b"a", b"x" * 16_000)) * 18
    + frame(Kind.CONTINUATION, END_HEADERS, 1, field(b"b", b"x" * 16_000)),
    "short trailers": begin_call(1, "KV/Range")
    + frame(Kind.HEADERS, END_HEADERS | END_STREAM, 1, field(b"a", b"x")),
    "a header in capitals": begin_call(1, "KV/Range", field(b"Capital", b"1")),
    "an unknown pseudo header": begin_call(1, "KV/Range", field(b":what", b"1")),
    "long trailers": begin_call(1, "Watch/Watch")
    + frame(Kind.HEADERS, END_HEADERS | END_STREAM, 1, field(b"a", b"x" * 1_000)),
}

# Valid frames without a valid gRPC message.
NO_MESSAGE = {
    "an empty body": b"",
    "half a prefix": b"\0\0",
    "an incomplete message": message(KEY, length=100),
    "a message of 4 GiB": message(KEY, length=(1 << 32) - 1),
    "a compressed message": message(KEY, compressed=1),
    "two messages": message(KEY) * 2,
}

# Valid messages without valid protobuf.
NO_REQUEST = {
    "a key of 4 GiB": b"\x0a\xff\xff\xff\xff\x0f",
    "an incomplete key": b"\x0a\x7fk",
    "a number without end": b"\x18" + b"\xff" * 20,
    "a field of number 0": b"\x00\x00",
    "a group that does not end": b"\x0b" * 1_000,
    "an unknown wire type": b"\x0f",
    "garbage": GARBAGE,
}


@pytest.mark.parametrize("what", CLOSED)
def test_a_connection_error_closes_only_its_connection(
    victim: NodeProcess, unharmed: Unharmed, what: str
) -> None:
    with unharmed(), RawConnection(victim.etcd_address) as hostile:
        hostile.send(CLOSED[what])
        assert not hostile.is_open()


@pytest.mark.parametrize("what", LEFT_OPEN)
def test_a_stream_error_leaves_the_connection_open(
    victim: NodeProcess, unharmed: Unharmed, what: str
) -> None:
    with unharmed(), RawConnection(victim.etcd_address) as hostile:
        hostile.send(LEFT_OPEN[what])
        assert hostile.is_open()


@pytest.mark.parametrize("method", ["KV/Range", "KV/Txn", "Watch/Watch", "Lease/LeaseKeepAlive"])
@pytest.mark.parametrize("what", NO_MESSAGE)
def test_a_call_without_a_valid_message_ends_only_itself(
    victim: NodeProcess, unharmed: Unharmed, what: str, method: str
) -> None:
    with unharmed(), RawConnection(victim.etcd_address) as hostile:
        hostile.send(begin_call(1, method) + frame(Kind.DATA, END_STREAM, 1, NO_MESSAGE[what]))
        hostile.send(whole_call(3, "KV/Range", KEY))
        assert any(kind == Kind.DATA and stream == 3 for kind, stream, _ in hostile.frames())


@pytest.mark.parametrize("method", ["KV/Range", "KV/Put", "KV/Txn"])
@pytest.mark.parametrize("what", NO_REQUEST)
def test_a_message_without_valid_protobuf_is_rejected(
    victim: NodeProcess, unharmed: Unharmed, what: str, method: str
) -> None:
    with unharmed(), grpc.insecure_channel(victim.etcd_address) as channel:
        call = channel.unary_unary(f"/etcdserverpb.{method}")
        with pytest.raises(grpc.RpcError) as rejected:
            call(NO_REQUEST[what], timeout=TIMEOUT_S)
        assert rejected.value.code() == grpc.StatusCode.INTERNAL


@pytest.mark.parametrize(
    ("method", "request_bytes"),
    [
        ("KV/Range", KEY + b"\x1a\x01k"),
        ("KV/Put", KEY + b"\x10\x07"),
        # In a put within a transaction.
        ("KV/Txn", b"\x12\x07\x12\x05" + KEY + b"\x10\x07"),
        ("Lease/LeaseGrant", b"\x0a\x01k\x08\x3c"),
    ],
)
def test_a_field_with_another_wire_type_is_ignored(
    victim: NodeProcess, unharmed: Unharmed, method: str, request_bytes: bytes
) -> None:
    with unharmed(), grpc.insecure_channel(victim.etcd_address) as channel:
        assert channel.unary_unary(f"/etcdserverpb.{method}")(request_bytes, timeout=TIMEOUT_S)


def test_a_watcher_is_created_before_a_malformed_message_ends_the_stream(
    victim: NodeProcess, unharmed: Unharmed
) -> None:
    create = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"k")).SerializeToString()
    with unharmed(), RawConnection(victim.etcd_address) as hostile:
        both = message(create) + message(b"\xff")
        hostile.send(begin_call(1, "Watch/Watch") + frame(Kind.DATA, 0, 1, both))
        kinds = []
        for kind, stream, _ in hostile.frames():
            kinds += [kind] if stream == 1 else []
            if kinds.count(Kind.HEADERS) > 1:  # The second ones are trailers.
                break
        assert kinds == [Kind.HEADERS, Kind.DATA, Kind.HEADERS]


@pytest.mark.parametrize("start", [b"", b"PRI * HTTP", b"GET / HTTP/1.1\r\n", GARBAGE, PREFACE])
def test_an_abandoned_connection_affects_no_other_client(
    victim: NodeProcess, unharmed: Unharmed, start: bytes
) -> None:
    with unharmed():
        for _ in range(20):
            with RawConnection(victim.etcd_address, hello=start):
                pass
