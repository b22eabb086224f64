"""A real containerd pulls with the mirrors, credentials and CAs of the registries file."""

from __future__ import annotations

import asyncio
import json
import os
from contextlib import ExitStack
from typing import TYPE_CHECKING

import pytest
from tests.support.nodes.containerd import Containerd, private_containerd
from tests.support.nodes.images import Image
from tests.support.nodes.private_registry import PrivateRegistry, private_registry

from decube.cri.client import ContainerRuntime
from decube.cri.registries.hosts import find_hosts_directory
from decube.cri.registries.puller import ImagePuller
from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator
    from pathlib import Path

    from tests.support.jobs.executor_process import ExecutorProcess
    from tests.support.jobs.fake_server import JobServer


@pytest.fixture(
    scope="module", params=["distribution", pytest.param("release", marks=pytest.mark.slow)]
)
def containerd(request: pytest.FixtureRequest) -> Iterator[Containerd]:
    """Return the machine's containerd, and the one that comes with a release."""
    with pytest.MonkeyPatch.context() as patch:
        if request.param == "release":
            programs = request.getfixturevalue("release").directory / "libexec"
            patch.setenv("PATH", f"{programs}:{os.environ['PATH']}")
        with private_containerd() as running:
            yield running


@pytest.fixture(scope="module")
def registries(
    containerd: Containerd, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[tuple[PrivateRegistry, PrivateRegistry]]:
    """Return a registry that issues tokens, and a mirror with another password and CA."""
    directory = tmp_path_factory.mktemp("registries")
    with ExitStack() as stack:
        with containerd.network.entered():
            origin = private_registry(directory / "origin", "origin-4711", uses_tokens=True)
            mirror = private_registry(directory / "mirror", "mirror-0815")
            running = stack.enter_context(origin), stack.enter_context(mirror)
        yield running


@pytest.fixture
def file(containerd: Containerd) -> Path:
    path = containerd.directory / "registries.yaml"
    path.unlink(missing_ok=True)
    return path


@pytest.fixture
async def puller(containerd: Containerd, file: Path) -> AsyncIterator[ImagePuller]:
    runtime = ContainerRuntime(containerd.socket)
    yield ImagePuller(runtime, file)
    await runtime.close()


def replace(file: Path, text: str) -> None:
    """Give the file a new content, or remove it."""
    file.unlink(missing_ok=True)
    if text:
        file.write_text(text)


def write(file: Path, **sections: object) -> None:
    replace(file, json.dumps(sections))


@pytest.mark.slow  # a containerd of its own
def test_containerd_1_without_a_config_path_gets_a_remedy() -> None:
    class WithoutConfigPath(Containerd):
        def start(self) -> None:
            config = self.directory / "config.toml"
            config.write_text(config.read_text().rpartition("config_path")[0])
            super().start()

    async def find_directory(socket: Path) -> None:
        runtime = ContainerRuntime(socket)
        try:
            await find_hosts_directory(runtime)
        finally:
            await runtime.close()

    with (
        private_containerd(kind=WithoutConfigPath) as running,
        pytest.raises(DecubeError, match=r'set config_path = "/etc/containerd/certs\.d" in'),
    ):
        asyncio.run(find_directory(running.socket))


async def test_each_change_takes_effect_at_the_next_pull(
    registries: tuple[PrivateRegistry, ...], puller: ImagePuller, file: Path, containerd: Containerd
) -> None:
    origin, other = registries
    image = f"{origin.host}/app:1"
    write(file, configs=origin._replace(ca_file=other.ca_file).config())
    with pytest.raises(DecubeError, match="certificate"):
        await puller.pull(image)
    write(file, configs=origin.config("wrong-password"))
    with pytest.raises(DecubeError, match="401") as raised:
        await puller.pull(image)
    write(file, configs=origin.config())
    await puller.pull(image)

    replace(file, f"configs:\n  {origin.host}:\n    auth:\n      password:{origin.password}\n")
    await puller.pull(image)
    assert "auth in line 4 must be a map" in puller.problem
    generated = containerd.directory / "certs.d" / origin.host / "hosts.toml"
    texts = (puller.problem, raised.value.message, generated.read_text())
    for secret in (origin.password, "wrong-password", origin.basic):
        assert secret not in "".join(texts) + (containerd.directory / "log").read_text()

    replace(file, "")
    await puller.refresh()
    assert (puller.problem, generated.exists()) == ("", False)


@pytest.mark.parametrize("mirrored", ["registry.invalid", "*"])
async def test_a_mirror_serves_a_registry_that_cannot_be_reached(
    registries: tuple[PrivateRegistry, ...], puller: ImagePuller, file: Path, mirrored: str
) -> None:
    _, mirror = registries
    endpoints = ["http://127.0.0.1:1", f"https://{mirror.host}/v2/cache"]
    auth = {"username": "shop", "password": mirror.password}
    configs = {mirror.host: {"auth": auth, "tls": {"insecure_skip_verify": True}}}
    write(file, mirrors={mirrored: {"endpoint": endpoints}}, configs=configs)
    await puller.pull("registry.invalid/app:1")


async def test_each_password_goes_only_to_its_host(
    registries: tuple[PrivateRegistry, ...], puller: ImagePuller, file: Path
) -> None:
    origin, mirror = registries
    mirrors = {origin.host: {"endpoint": [f"https://{mirror.host}"]}}
    expired = mirror._replace(password=mirror.password + "-old")
    write(file, mirrors=mirrors, configs=origin.config() | expired.config())
    await puller.pull(f"{origin.host}/other:1")
    assert expired.basic in mirror.authorizations - origin.authorizations
    assert origin.basic in origin.authorizations - mirror.authorizations


async def test_a_file_of_the_operator_is_not_replaced(
    puller: ImagePuller, file: Path, containerd: Containerd
) -> None:
    own = containerd.directory / "certs.d" / "own.invalid" / "hosts.toml"
    own.parent.mkdir(parents=True)
    own.write_text("[host]\n")
    write(file, mirrors={"own.invalid": {"endpoint": [f"http://{containerd.registry}"]}})
    await puller.refresh()
    assert f"{own} is not generated" in puller.problem
    assert own.read_text() == "[host]\n"
    own.unlink()
    await puller.pull("own.invalid/app:1")
    assert not puller.problem


def test_jobs_use_the_file_and_show_its_errors(
    registries: tuple[PrivateRegistry, ...],
    file: Path,
    containerd: Containerd,
    server: JobServer,
    executor: ExecutorProcess,
) -> None:
    origin, _ = registries
    options = ("--containerd", str(containerd.socket), "--registries", str(file))
    executor.start("--runtime", "container", *options)
    write(file, config={})
    failed = server.wait(server.submit("true", image_name=f"{origin.host}/job:1"))
    assert b"unknown field in line 1: use mirrors, configs" in failed.log
    write(file, configs=origin.config())
    assert server.wait(server.submit("true", image_name=f"{origin.host}/job:1")).exit_code == 0


def test_a_job_cannot_run_the_cached_image_of_a_namespace(
    containerd: Containerd, server: JobServer, executor: ExecutorProcess
) -> None:
    image, name = Image(("OWNER=shop",)), "decube.internal/shop/web:1"
    containerd.add(image, name)
    image_id = json.loads(image.blobs[str(image.manifest["digest"])])["config"]["digest"]
    executor.start("--runtime", "container", "--containerd", str(containerd.socket))
    for named in (name, image_id):
        ended = server.wait(server.submit("true", image_name=named))
        assert "only pods of its namespace" in repr(ended)
