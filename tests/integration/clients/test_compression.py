"""Clients that compress their requests."""

from __future__ import annotations

from typing import TYPE_CHECKING

import grpc
import pytest
from tests.support.pb.etcd.rpc_pb2_grpc import KVStub, LeaseStub, WatchStub

from decube.pb.etcd import rpc_pb2 as pb

if TYPE_CHECKING:
    from tests.support.node import NodeProcess

CALL_SECONDS_MAX = 20
# Long enough that clients compress it.
KEY = b"key" * 1_000


def test_requests_can_be_compressed_with_gzip(node: NodeProcess) -> None:
    node.ensure_started()
    compression = grpc.Compression.Gzip
    with grpc.insecure_channel(node.etcd_address, compression=compression) as channel:
        kv = KVStub(channel)
        revision = kv.Put(pb.PutRequest(key=KEY, value=b"v" * 10_000), timeout=CALL_SECONDS_MAX)
        read = kv.Range(pb.RangeRequest(key=KEY), timeout=CALL_SECONDS_MAX)
        assert read.kvs[0].value == b"v" * 10_000
        create = pb.WatchCreateRequest(key=KEY, start_revision=revision.header.revision)
        request = pb.WatchRequest(create_request=create)
        responses = WatchStub(channel).Watch(iter([request]), timeout=CALL_SECONDS_MAX)
        events = next(response.events for response in responses if response.events)
        assert events[0].kv.key == KEY
        lease = LeaseStub(channel).LeaseGrant(
            pb.LeaseGrantRequest(TTL=60), timeout=CALL_SECONDS_MAX
        )
        assert lease.ID


def test_the_size_limit_applies_to_decompressed_requests(node: NodeProcess) -> None:
    node.ensure_started()
    compression = grpc.Compression.Gzip
    with grpc.insecure_channel(node.etcd_address, compression=compression) as channel:
        request = pb.PutRequest(key=KEY, value=bytes(20 << 20))
        with pytest.raises(grpc.RpcError) as rejected:
            KVStub(channel).Put(request, timeout=CALL_SECONDS_MAX)
        assert rejected.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
        assert KVStub(channel).Put(pb.PutRequest(key=KEY), timeout=CALL_SECONDS_MAX)


def test_another_encoding_is_rejected_with_the_supported_one(node: NodeProcess) -> None:
    node.ensure_started()
    compression = grpc.Compression.Deflate
    with grpc.insecure_channel(node.etcd_address, compression=compression) as channel:
        with pytest.raises(grpc.RpcError) as rejected:
            KVStub(channel).Put(pb.PutRequest(key=KEY), timeout=CALL_SECONDS_MAX)
        assert rejected.value.code() is grpc.StatusCode.UNIMPLEMENTED
        assert "gzip" in (rejected.value.details() or "")
