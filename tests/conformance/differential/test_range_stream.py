"""RangeStream of long ranges: the same chunks as a real etcd, and together the response of Range.

The request limit is small, so that chunks grow and shrink over a few thousand short keys.
"""

from __future__ import annotations

import random  # noqa: TID251 - of a recorded seed
from typing import TYPE_CHECKING

import grpc
import pytest
from tests.conformance.differential.sides import shown
from tests.support.node import NodeProcess, QuickEtcd
from tests.support.pb.etcd.rpc_pb2_grpc import KVStub

from decube.pb.etcd import rpc_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Iterator

SEED = 20
REQUESTS = 150
KEYS = 1_500
REQUEST_BYTES_MAX = 12_000
CALL_SECONDS_MAX = 60.0
PUTS_AT_ONCE = 100


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[KVStub, KVStub]]:
    """Start both servers with the same keys, including consecutive long values and deleted keys."""
    directories = tmp_path_factory.mktemp("decube"), tmp_path_factory.mktemp("etcd")
    limit = str(REQUEST_BYTES_MAX)
    with (
        NodeProcess(directories[0], DECUBE_ETCD_MAX_REQUEST_BYTES=limit) as node,
        QuickEtcd(directories[1], f"--max-request-bytes={limit}") as etcd,
    ):
        for process in (node, etcd):
            process.start()
        stubs = []
        for process in (node, etcd):
            process.wait_until_ready()
            stubs.append(KVStub(grpc.insecure_channel(process.etcd_address)))
            fill(stubs[-1])
        yield stubs[0], stubs[1]


def fill(kv: KVStub) -> None:
    puts = [pb.PutRequest(key=name(index), value=value(index)) for index in range(KEYS)]
    long = [put for put in puts if len(put.value) > REQUEST_BYTES_MAX // 4]
    short = [put for put in puts if put not in long]
    for put in long:
        kv.Put(put, timeout=CALL_SECONDS_MAX)
    for start in range(0, len(short), PUTS_AT_ONCE):
        operations = [pb.RequestOp(request_put=put) for put in short[start : start + PUTS_AT_ONCE]]
        kv.Txn(pb.TxnRequest(success=operations), timeout=CALL_SECONDS_MAX)
    gone = pb.DeleteRangeRequest(key=name(200), range_end=name(230))
    kv.DeleteRange(gone, timeout=CALL_SECONDS_MAX)


def name(index: int) -> bytes:
    return b"%05d" % index


def value(index: int) -> bytes:
    # Together they fit into one chunk, below the size at which DeCube ends it early.
    is_long = 700 <= index < 712
    return b"v" * (REQUEST_BYTES_MAX // 2 if is_long else index % 60)


def requests() -> Iterator[pb.RangeRequest]:
    """Create valid requests of all kinds with random starts and ends."""
    chosen = random.Random(SEED)  # noqa: S311 - not for secrets
    ends = (b"", b"\0", name(KEYS // 2), name(KEYS))
    for _ in range(REQUESTS):
        yield pb.RangeRequest(
            key=chosen.choice((b"\0", name(chosen.randrange(KEYS)))),
            range_end=chosen.choice((*ends, name(chosen.randrange(KEYS)))),
            limit=chosen.choice((0, 0, 1, 10, 11, 30, chosen.randrange(KEYS))),
            revision=chosen.choice((0, 0, 10, 20, 28)),
            keys_only=chosen.random() < 0.3,
            serializable=chosen.random() < 0.3,
            sort_order=chosen.choice((0, 1)),  # type: ignore[arg-type]
        )


def chunks(kv: KVStub, request: pb.RangeRequest) -> list[pb.RangeStreamResponse]:
    return list(kv.RangeStream(request, timeout=CALL_SECONDS_MAX))


def merged(received: list[pb.RangeStreamResponse]) -> pb.RangeResponse:
    whole = pb.RangeResponse()
    for chunk in received:
        whole.MergeFrom(chunk.range_response)
    return whole


def test_the_chunks_of_a_range_are_the_same_as_a_real_etcds(pair: tuple[KVStub, KVStub]) -> None:
    ours, real = pair
    most = 0
    for request in requests():
        received, expected = chunks(ours, request), chunks(real, request)
        most = max(most, len(received))
        assert list(map(shown, received)) == list(map(shown, expected)), request
        assert merged(received) == ours.Range(request, timeout=CALL_SECONDS_MAX), request
    assert most > 10, "no range was long"
