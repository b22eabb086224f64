"""The first call loads the handlers, while the event loop keeps running."""

from __future__ import annotations

import asyncio
import errno
import threading
from typing import TYPE_CHECKING

import grpc
import pytest
from grpc_health.v1.health_pb2 import HealthCheckRequest, HealthCheckResponse
from grpc_health.v1.health_pb2_grpc import HealthStub
from tests.integration.grpc.test_pods import failure
from tests.support.api import ANY_PORT, NODE, WAIT_S_MAX
from tools.permission_tables import calls

from decube.serving.grpc.dependencies import GrpcDependencies, GrpcOptions
from decube.serving.grpc.method_names import CORE_METHODS, JOB_METHODS
from decube.serving.grpc.server import GrpcServer
from decube.serving.part import GrpcCall, Part

if TYPE_CHECKING:
    from collections.abc import AsyncIterator


class SlowPart(Part):
    """A part whose methods load once it is released, with its server and a client."""

    health: HealthStub

    def __init__(self) -> None:
        options = GrpcOptions(listen=ANY_PORT)
        self.server = GrpcServer(GrpcDependencies(parts=[self], node=NODE, options=options))
        self.loading, self.released = threading.Event(), threading.Event()
        self.errors: list[Exception] = []
        self.loads = 0

    def grpc_methods(self) -> dict[str, GrpcCall]:
        self.loads += 1
        self.loading.set()
        assert self.released.wait(WAIT_S_MAX)
        if self.errors:
            raise self.errors.pop()
        return {}

    def check(self) -> grpc.aio.UnaryUnaryCall:
        return self.health.Check(HealthCheckRequest(), timeout=WAIT_S_MAX)


@pytest.fixture
async def part() -> AsyncIterator[SlowPart]:
    part = SlowPart()
    async with grpc.aio.insecure_channel(str(await part.server.start())) as channel:
        part.health = HealthStub(channel)
        yield part
    part.released.set()
    await part.server.stop(0)


async def test_calls_share_one_load_that_outlasts_a_cancelled_call(part: SlowPart) -> None:
    assert part.loads == 0
    first, *others = (part.check() for _ in range(5))
    assert await asyncio.to_thread(part.loading.wait, WAIT_S_MAX)
    first.cancel()
    late = part.health.Check(HealthCheckRequest(), timeout=0.05)
    await failure(late, grpc.StatusCode.DEADLINE_EXCEEDED)
    part.released.set()
    assert {(await call).status for call in others} == {HealthCheckResponse.SERVING}
    assert part.loads == 1


async def test_the_next_call_repeats_a_failed_load(part: SlowPart) -> None:
    part.errors.append(OSError(errno.EMFILE, "too many open files"))
    part.released.set()
    await failure(part.check(), grpc.StatusCode.UNAVAILABLE)
    assert (await part.check()).status == HealthCheckResponse.SERVING


async def test_a_stop_finishes_a_call_that_waits_for_the_load(part: SlowPart) -> None:
    call = part.check()
    assert await asyncio.to_thread(part.loading.wait, WAIT_S_MAX)
    part.released.set()
    await part.server.stop(WAIT_S_MAX)
    assert (await call).status == HealthCheckResponse.NOT_SERVING


def test_the_method_names_are_those_of_the_parts() -> None:
    assert sorted(CORE_METHODS + JOB_METHODS) == sorted(calls())
