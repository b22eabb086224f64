"""The product in a virtual environment with only its dependencies, which lack grpcio."""

from __future__ import annotations

import asyncio
import json
import subprocess
import tomllib
import venv
from contextlib import contextmanager
from importlib import metadata
from pathlib import Path
from typing import TYPE_CHECKING

import grpc
import pytest
from google.protobuf.descriptor_pool import DescriptorPool
from google.rpc import error_details_pb2
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import (
    ProtoReflectionDescriptorDatabase,
)
from grpc_status import rpc_status
from tests.support.client_package.environment import with_dependencies
from tests.support.etcd.migration import contents, fill
from tests.support.pb.cri.runtime_pb2_grpc import ImageServiceStub, RuntimeServiceStub
from tests.support.tools import ROOT
from tests.support.waiting import WAIT_S_MAX

from decube.pb.cri import runtime_pb2

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

NAMESPACE_PACKAGES = ("google",)


@pytest.fixture(scope="module")
def python(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return an interpreter with links to the dependencies, and to the source."""
    directory = tmp_path_factory.mktemp("venv")
    venv.create(directory, symlinks=True)
    (packages,) = directory.glob("lib/python*/site-packages")
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    for distribution in (
        *with_dependencies(project["dependencies"]),
        metadata.distribution("decube"),
    ):
        for parts in {file.parts for file in distribution.files or () if file.parts[0] != ".."}:
            name = Path(*parts[: 2 if parts[0] in NAMESPACE_PACKAGES else 1])
            if not (link := packages / name).is_symlink():
                link.parent.mkdir(exist_ok=True)
                link.symlink_to(str(distribution.locate_file(name)))
    interpreter = directory / "bin" / "python"
    lacking = subprocess.run([interpreter, "-c", "import grpc"], capture_output=True, check=False)
    assert b"No module named 'grpc'" in lacking.stderr
    return interpreter


@contextmanager
def running(python: Path, *arguments: str) -> Iterator[str]:
    """Start a command, and yield the first line that it prints."""
    command = [python, "-m", "decube", *arguments]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            yield process.stdout.readline()
        finally:
            process.terminate()


def test_a_whole_cluster_serves_health_reflection_and_errors(python: Path) -> None:
    options = ("--simulated", "--temporary", "-o", "json", "--set=api.grpc.enabled=true")
    with (
        running(python, "dev", *options) as line,
        grpc.insecure_channel(json.loads(line)["grpc_address"]) as channel,
    ):
        health = health_pb2_grpc.HealthStub(channel).Check(health_pb2.HealthCheckRequest())
        assert health.status == health_pb2.HealthCheckResponse.SERVING

        described = ProtoReflectionDescriptorDatabase(channel)
        pool = DescriptorPool(described)
        assert {"proto.DeCubeJobService", "grpc.health.v1.Health"} < set(described.get_services())
        for name in described.get_services():
            assert pool.FindServiceByName(name).methods
        # grpcurl needs it to print the details of an error.
        assert pool.FindMessageTypeByName("google.rpc.ErrorInfo")

        with pytest.raises(grpc.RpcError) as failed:
            channel.unary_unary("/proto.DeCubeService/Absent")(b"")
    info = error_details_pb2.ErrorInfo()
    assert rpc_status.from_call(failed.value).details[0].Unpack(info)
    assert info.domain == "decube"


def test_the_simulated_runtime_serves_a_client_of_grpcio(python: Path, tmp_path: Path) -> None:
    socket = tmp_path / "cri.sock"
    with (
        running(python, "simulate", "runtime", "--socket", str(socket)),
        grpc.insecure_channel(f"unix://{socket}") as channel,
    ):
        runtime = RuntimeServiceStub(channel)
        assert runtime.Version(runtime_pb2.VersionRequest()).runtime_name == "decube-simulated"
        pull = runtime_pb2.PullImageRequest(image=runtime_pb2.ImageSpec(image="web"))
        assert ImageServiceStub(channel).PullImage(pull).image_ref.startswith("sha256:")
        with pytest.raises(grpc.RpcError, match="NOT_FOUND"):
            runtime.StartContainer(runtime_pb2.StartContainerRequest(container_id="absent"))
        with pytest.raises(grpc.RpcError, match="UNIMPLEMENTED"):
            channel.unary_unary("/runtime.v1.RuntimeService/CheckpointContainer")(b"")
    assert not socket.exists()


async def test_a_migration_copies_the_keys(python: Path, fresh_etcd: Callable[[], str]) -> None:
    source, target = fresh_etcd(), fresh_etcd()
    await fill(source, 100)
    command = ("-m", "decube", "migrate", "--from", source, "--to", target, "--yes")
    migration = await asyncio.create_subprocess_exec(python, *command)
    assert await asyncio.wait_for(migration.wait(), WAIT_S_MAX) == 0
    assert await contents(target) == await contents(source)
