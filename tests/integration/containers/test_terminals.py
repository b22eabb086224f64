"""The terminals of containers behave alike in containerd and in the simulated runtime."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, closing
from dataclasses import replace
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

import pytest
import pytest_asyncio
from tests.support.nodes.containerd import IMAGE
from tests.support.waiting import WAIT_S_MAX

from decube.cri.client import ContainerRuntime
from decube.cri.types import ContainerConfig, SandboxConfig
from decube.kit.http.messages import encode_request_head, read_response_head
from decube.kit.http.spdy import UPGRADE_HEADERS, SpdyConnection, SpdyStream
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from tests.support.nodes.containerd import Containerd

RUNTIMES = ("containerd", "simulated")
SHOW_SIZE = ("sh", "-c", "trap exit INT; while :; do stty size; sleep 0.05; done")


class Terminal:
    """A container whose main process shows the size of its terminal."""

    def __init__(self, containerd: Containerd, runtime: ContainerRuntime, container: str) -> None:
        self._network, self._runtime, self._container = containerd.network, runtime, container

    @asynccontextmanager
    async def attach(self) -> AsyncIterator[dict[str, SpdyStream]]:
        """Attach like kubectl, and yield the streams by type."""
        url = await self._runtime.streaming_url(
            self._container, None, has_tty=True, has_stdin=True, has_stdout=True, has_stderr=False
        )
        parts = urlsplit(url)
        with self._network.entered():
            reader, writer = await asyncio.open_connection(parts.hostname, parts.port)
        protocol = ("x-stream-protocol-version", "v4.channel.k8s.io")
        headers = [("host", parts.netloc), protocol, *UPGRADE_HEADERS]
        with closing(writer):
            writer.write(encode_request_head("POST", parts.path, headers))
            await read_response_head(reader)
            connection = SpdyConnection(reader, writer, is_client=True)
            receiver = asyncio.create_task(connection.wait_until_closed())
            names = ("error", "stdin", "stdout", "resize")
            try:
                yield {name: connection.open_stream({"streamtype": name}) for name in names}
            finally:
                await cancel_and_wait(receiver)


@pytest_asyncio.fixture
async def terminal(
    containerd: Containerd, tmp_path: Path, request: pytest.FixtureRequest
) -> AsyncIterator[Terminal]:
    runtime = ContainerRuntime(containerd.socket)
    pod = SandboxConfig(namespace="tests", name="one", uid="1", log_directory=tmp_path)
    config = ContainerConfig(
        name="c", image=IMAGE, log_name="c.log", command=SHOW_SIZE, has_stdin=True, has_tty=True
    )
    config = replace(config, has_stdin_once=getattr(request, "param", False))
    sandbox_id = await runtime.run_sandbox(pod)
    yield Terminal(containerd, runtime, await runtime.run_container(sandbox_id, pod, config))
    await runtime.remove_sandbox(sandbox_id)
    await runtime.close()


async def read_until(stream: SpdyStream, text: bytes) -> None:
    shown = b""
    async with asyncio.timeout(WAIT_S_MAX):
        while text not in shown:
            data = await stream.receive()
            assert data, shown
            shown += data


async def test_a_terminal_outlasts_its_clients(terminal: Terminal) -> None:
    """After the first client had left, the simulated runtime dropped all input and sizes."""
    for lines in (30, 40):
        async with terminal.attach() as streams:
            await streams["resize"].send(b'{"Width":100,"Height":%d}\n' % lines)
            await read_until(streams["stdout"], b"%d 100" % lines)
            await streams["stdin"].send(b"typed%d" % lines)
            await read_until(streams["stdout"], b"typed%d" % lines)


async def test_sizes_need_not_be_aligned_with_frames(terminal: Terminal) -> None:
    """The simulated runtime ignored all sizes after a frame with two of them, or with a part."""
    async with terminal.attach() as streams:
        await streams["resize"].send(b'{"Width":90,"Height":20}\n{"Width":100,"Height":30}{"Wi')
        await read_until(streams["stdout"], b"30 100")
        await streams["resize"].send(b'dth":120,"Height":40}')
        await read_until(streams["stdout"], b"40 120")


@pytest.mark.parametrize("terminal", [True], indirect=True, ids=["stdinOnce"])
async def test_a_session_ends_with_the_process(terminal: Terminal) -> None:
    """The simulated runtime waited for the client, so `kubectl run -it` never returned."""
    async with terminal.attach() as streams, asyncio.timeout(WAIT_S_MAX):
        await streams["resize"].send(b'{"Width":100,"Height":30}')
        await read_until(streams["stdout"], b"30 100")
        await streams["stdin"].send(b"\x03")
        await streams["stdout"].receive_all()
        assert b"Success" in await streams["error"].receive_all()


async def test_the_end_of_the_input_detaches_a_client(terminal: Terminal) -> None:
    async with terminal.attach() as streams, asyncio.timeout(WAIT_S_MAX):
        await streams["stdin"].finish()
        await streams["stdout"].receive_all()
        assert b"Success" in await streams["error"].receive_all()
