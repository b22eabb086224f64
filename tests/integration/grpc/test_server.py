"""The gRPC service: contract, reflection, health, limits and stop."""

from __future__ import annotations

import asyncio
import re
from typing import TYPE_CHECKING

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc
from tests.integration.grpc.test_pods import GrpcApi, create, failure, grpc_api
from tests.support.api import ANY_PORT, WAIT_S_MAX, grpc_server

from decube.pb.decube import decube_pb2 as pb
from decube.serving.grpc.dependencies import GrpcOptions

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

# The released field numbers, with which clients were compiled.
CONTRACT = {
    "Pod": "name namespace status node_name created_at updated_at labels annotations",
    "Snapshot": "id name status created_at size_bytes etcd_revision checksum metadata",
    "Lease": "id holder ttl_seconds granted_at expires_at metadata",
    "CreatePodRequest": "pod",
    "UpdatePodRequest": "pod",
    "GetPodRequest": "name namespace",
    "DeletePodRequest": "name namespace",
    "ListPodsRequest": "namespace labels limit continuation_token",
    "CreateSnapshotRequest": "name metadata",
    "GetSnapshotRequest": "id",
    "DeleteSnapshotRequest": "id",
    "ListSnapshotsRequest": "limit continuation_token",
    "RestoreSnapshotRequest": "snapshot_id skip_hash_check",
    "CreateLeaseRequest": "holder ttl_seconds metadata",
    "GetLeaseRequest": "id",
    "DeleteLeaseRequest": "id",
    "ListLeasesRequest": "holder limit continuation_token",
    "RenewLeaseRequest": "id ttl_seconds",
    "CreatePodResponse": "pod success error",
    "UpdatePodResponse": "pod success error",
    "GetPodResponse": "pod found error",
    "ListPodsResponse": "pods count next_continuation_token",
    "DeletePodResponse": "deleted error",
    "CreateSnapshotResponse": "snapshot success error",
    "GetSnapshotResponse": "snapshot found error",
    "ListSnapshotsResponse": "snapshots count next_continuation_token",
    "RestoreSnapshotResponse": "success error restored_revision",
    "DeleteSnapshotResponse": "deleted error",
    "CreateLeaseResponse": "lease success error",
    "GetLeaseResponse": "lease found error",
    "ListLeasesResponse": "leases count next_continuation_token",
    "RenewLeaseResponse": "lease success error",
    "DeleteLeaseResponse": "deleted error",
    "ReplicateStateRequest": "peer_address entries",
    "StateEntry": "key value revision",
    "ReplicateStateResponse": "success error applied_revision",
    "GetReplicationStatusRequest": "",
    "PeerStatus": "address connected last_heartbeat revision",
    "GetReplicationStatusResponse": "peers is_leader leader_address current_revision",
}
CALLS = [
    *("CreatePod", "GetPod", "ListPods", "UpdatePod", "DeletePod"),
    *("CreateSnapshot", "GetSnapshot", "ListSnapshots", "RestoreSnapshot", "DeleteSnapshot"),
    *("CreateLease", "GetLease", "ListLeases", "RenewLease", "DeleteLease"),
    *("ReplicateState", "GetReplicationStatus"),
]
# Later additions. They come last, and their fields have numbers from 101 on.
ADDED_CALLS = ["PromoteStandby", "DemotePrimary"]
ADDED_MESSAGES = {"PromoteStandbyRequest": "", "DemotePrimaryRequest": ""}


@pytest.fixture
async def api() -> AsyncIterator[GrpcApi]:
    async with grpc_api() as served:
        yield served


def test_the_contract_keeps_the_released_names_and_numbers() -> None:
    service = pb.DESCRIPTOR.services_by_name["DeCubeService"]
    assert service.full_name == "proto.DeCubeService"
    assert [method.name for method in service.methods] == CALLS + ADDED_CALLS
    messages = pb.DESCRIPTOR.message_types_by_name
    contract = CONTRACT | ADDED_MESSAGES
    assert set(messages.keys()) == set(contract)
    for name, fields in contract.items():
        numbered = {field.number: field.name for field in messages[name].fields}
        originals = {number: field for number, field in numbered.items() if number <= 100}
        assert originals == dict(enumerate(fields.split(), start=1)), name


@pytest.mark.parametrize("name", CALLS + ADDED_CALLS)
async def test_every_call_of_the_contract_is_implemented(api: GrpcApi, name: str) -> None:
    method = pb.DESCRIPTOR.services_by_name["DeCubeService"].methods_by_name[name]
    request = getattr(pb, method.input_type.name)()
    call = getattr(api.calls, name)(request)
    assert await call.code() is not grpc.StatusCode.UNIMPLEMENTED, await call.details()


async def test_reflection_returns_the_services_and_the_contract(api: GrpcApi) -> None:
    stub = reflection_pb2_grpc.ServerReflectionStub(api.channel)
    asked = (
        reflection_pb2.ServerReflectionRequest(list_services=""),
        reflection_pb2.ServerReflectionRequest(file_containing_symbol="proto.DeCubeService"),
    )
    responses = [response async for response in stub.ServerReflectionInfo(iter(asked))]
    services = {service.name for service in responses[0].list_services_response.service}
    assert services >= {"proto.DeCubeService", "grpc.health.v1.Health"}
    files = responses[1].file_descriptor_response.file_descriptor_proto
    assert pb.DESCRIPTOR.serialized_pb in files


async def test_health_is_serving_for_the_server_and_the_service(api: GrpcApi) -> None:
    stub = health_pb2_grpc.HealthStub(api.channel)
    for service in ("", "proto.DeCubeService"):
        response = await stub.Check(health_pb2.HealthCheckRequest(service=service))
        assert response.status == health_pb2.HealthCheckResponse.SERVING


async def test_a_message_above_the_limit_is_rejected() -> None:
    options = GrpcOptions(listen=ANY_PORT, message_bytes_max=10_000)
    async with grpc_api(options) as api:
        request = pb.CreatePodRequest(pod=pb.Pod(name="a", annotations={"x": "y" * 20_000}))
        await failure(api.calls.CreatePod(request), grpc.StatusCode.RESOURCE_EXHAUSTED)
        await create(api, "b")


async def test_calls_above_the_limit_are_rejected() -> None:
    async with grpc_api(GrpcOptions(listen=ANY_PORT, calls_max=1)) as api:
        watching = health_pb2_grpc.HealthStub(api.channel).Watch(health_pb2.HealthCheckRequest())
        await watching.read()
        call = api.calls.GetPod(pb.GetPodRequest(name="a"))
        await failure(call, grpc.StatusCode.RESOURCE_EXHAUSTED)
        watching.cancel()


async def test_a_malformed_message_fails_the_call(api: GrpcApi) -> None:
    call = api.channel.unary_unary("/proto.DeCubeService/GetPod")
    await failure(call(b"\xff\xff\xff"), grpc.StatusCode.INVALID_ARGUMENT)
    await create(api, "a")


@pytest.mark.parametrize(
    ("path", "hint"),
    [
        ("/proto.DeCubeService/CreatePods", "did you mean /proto.DeCubeService/CreatePod?"),
        ("/decube.v1.DeCube/GetPod", "did you mean /proto.DeCubeService/GetPod?"),
        ("/other.Service/DropEverything", "reflection lists all calls"),
    ],
)
async def test_the_error_for_an_unknown_call_suggests_a_known_one(
    api: GrpcApi, path: str, hint: str
) -> None:
    """The error was "Method not found!" without a name."""
    for call in (api.channel.unary_unary(path)(b""), api.channel.unary_stream(path)(b"")):
        assert await call.code() is grpc.StatusCode.UNIMPLEMENTED
        details = await call.details()
        assert path in details
        assert hint in details


async def test_errors_about_grpc_limits_contain_the_sizes(api: GrpcApi) -> None:
    call = api.channel.unary_unary("/proto.DeCubeService/GetPod")
    for response in (call(b"x" * 2_000_000), call(b"", metadata=(("x", "y" * 20_000),))):
        assert await response.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
        assert re.search(r"\d+ vs\. \d+", await response.details())


async def test_a_call_that_takes_too_long_ends_at_its_deadline(api: GrpcApi) -> None:
    watching = health_pb2_grpc.HealthStub(api.channel).Watch(
        health_pb2.HealthCheckRequest(), timeout=0.2
    )
    assert await watching.code() is grpc.StatusCode.DEADLINE_EXCEEDED
    await create(api, "a")


async def test_a_used_port_is_reported_with_its_address(api: GrpcApi) -> None:
    with pytest.raises(OSError, match=r"cannot listen on 127\.0\.0\.1"):
        async with grpc_server(api.store, GrpcOptions(listen=api.server.address)):
            pass


async def test_a_stop_notifies_health_watchers_and_rejects_new_calls(api: GrpcApi) -> None:
    stub = health_pb2_grpc.HealthStub(api.channel)
    watch = stub.Watch(health_pb2.HealthCheckRequest(service="proto.DeCubeService"))
    async with asyncio.timeout(WAIT_S_MAX):
        first = await watch.read()
        assert first.status == health_pb2.HealthCheckResponse.SERVING
        stopping = asyncio.create_task(api.server.stop(timeout_s=2 * WAIT_S_MAX))
        second = await watch.read()
        assert second.status == health_pb2.HealthCheckResponse.NOT_SERVING
        await failure(watch.read(), grpc.StatusCode.UNAVAILABLE)
        await stopping
    await failure(api.calls.GetPod(pb.GetPodRequest(name="a")), grpc.StatusCode.UNAVAILABLE)
