"""The generated messages work in one process with those of other etcd clients and of grpcio."""

from __future__ import annotations

import subprocess
import sys

import pytest
from google.protobuf import descriptor_pb2, descriptor_pool

from decube.pb.etcd import kv_pb2, rpc_pb2


def test_another_etcd_client_can_register_the_same_names() -> None:
    for module in (kv_pb2, rpc_pb2):
        theirs = descriptor_pb2.FileDescriptorProto(
            name=module.DESCRIPTOR.name, package=module.DESCRIPTOR.package, syntax="proto3"
        )
        theirs.message_type.add(name="KeyValue")
        theirs.message_type.add(name="RangeRequest")
        descriptor_pool.Default().Add(theirs)  # type: ignore[no-untyped-call]
    kv = kv_pb2.KeyValue(key=b"k", value=b"v", mod_revision=7)
    response = rpc_pb2.RangeResponse(kvs=[kv], count=1)
    assert rpc_pb2.RangeResponse.FromString(response.SerializeToString()).kvs[0] == kv


@pytest.mark.parametrize("step", [1, -1], ids=["ours first", "theirs first"])
def test_a_program_can_also_import_the_messages_of_grpcio(step: int) -> None:
    ours = "decube.db, decube.store.remote.watch, decube.serving.grpc.router"
    theirs = (
        "grpc_health.v1.health_pb2, grpc_reflection.v1alpha.reflection_pb2,"
        " google.rpc.status_pb2, google.rpc.error_details_pb2"
    )
    modules = ", ".join((ours, theirs)[::step])
    subprocess.run([sys.executable, "-W", "error", "-c", f"import {modules}"], check=True)
