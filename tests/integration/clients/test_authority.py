"""The server ignores `:authority`, so clients can send values that are not valid in a URI."""

from __future__ import annotations

from typing import TYPE_CHECKING

import grpc
import pytest
from tests.support.network.http2 import (
    END_HEADERS,
    END_STREAM,
    Kind,
    RawConnection,
    field,
    frame,
    message,
)
from tests.support.pb.etcd.rpc_pb2_grpc import KVStub

from decube.pb.etcd import rpc_pb2 as pb

if TYPE_CHECKING:
    from tests.support.node import NodeProcess

CALL_SECONDS_MAX = 20
# `#initially=[http://127.0.0.1:2379]` in HPACK, which adds it to the table of headers. It is from
# Go's clientv3 3.5.0, the etcd client of kube-apiserver 1.22 and 1.23.
GO_AUTHORITY = bytes.fromhex("419bffa35464987451ea0ffdce94d7718602275702e05c3704cbaffff3")
# The same header as an index of that table.
INDEXED_AUTHORITY = b"\xbe"
OTHER_HEADERS = b"".join(
    (
        b"\x83\x86",
        b"\x04" + bytes((len(b"/etcdserverpb.KV/Range"),)) + b"/etcdserverpb.KV/Range",
        field(b"content-type", b"application/grpc"),
        field(b"te", b"trailers"),
    )
)


def call(stream: int, head: bytes) -> bytes:
    request = message(pb.RangeRequest(key=b"k").SerializeToString())
    return frame(Kind.HEADERS, END_HEADERS, stream, head) + frame(
        Kind.DATA, END_STREAM, stream, request
    )


@pytest.mark.parametrize("piece_bytes", [1, 20, 1_000])
def test_the_etcd_client_of_kubernetes_1_22_is_served(node: NodeProcess, piece_bytes: int) -> None:
    node.ensure_started()
    sent = (
        call(1, GO_AUTHORITY + OTHER_HEADERS)
        + call(3, INDEXED_AUTHORITY + OTHER_HEADERS)
        + call(5, INDEXED_AUTHORITY + OTHER_HEADERS)
    )
    with RawConnection(node.etcd_address) as client:
        for at in range(0, len(sent), piece_bytes):
            client.send(sent[at : at + piece_bytes])
        responded = set()
        for kind, stream, _ in client.frames():
            assert kind not in {Kind.RST_STREAM, Kind.GOAWAY}
            responded |= {stream} if kind == Kind.DATA else set()
            if responded == {1, 3, 5}:
                return
    raise AssertionError(f"answered: {responded}")


def test_a_client_with_several_addresses_is_served(node: NodeProcess) -> None:
    node.ensure_started()
    target = f"ipv4:{node.etcd_address},127.0.0.1:1"
    with grpc.insecure_channel(target) as channel:
        for _ in range(3):
            assert KVStub(channel).Put(pb.PutRequest(key=b"k"), timeout=CALL_SECONDS_MAX).header


@pytest.mark.parametrize("authority", ["/run/etcd.sock", "run%2Fetcd.sock", "[", "a b", "\\\\"])
def test_any_text_is_accepted_as_authority(node: NodeProcess, authority: str) -> None:
    node.ensure_started()
    options = [("grpc.default_authority", authority)]
    with grpc.insecure_channel(node.etcd_address, options) as channel:
        for _ in range(3):
            assert KVStub(channel).Put(pb.PutRequest(key=b"k"), timeout=CALL_SECONDS_MAX).header
