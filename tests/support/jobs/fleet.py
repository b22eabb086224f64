"""Several servers on one etcd, and executors on them, of which any can fail."""

from __future__ import annotations

import base64
import contextlib
import itertools
import os
import signal
import time
from typing import TYPE_CHECKING, Any, Final

import httpx2
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.plain_http import NO_CAS
from tests.support.node import EtcdProcess, NodeProcess
from tests.support.waiting import WAIT_S_MAX
from tools.ports import free_port

from decube.client.local_token import FILE_NAME

if TYPE_CHECKING:
    from pathlib import Path
    from typing import Self

TTL_S: Final = 5
_TOKEN: Final = "t" * 43
_SLOTS: Final = b"/decube/run-slots/"
_REQUEST_S_MAX: Final = 5.0


class Fleet:
    """Servers and executors, which end with the context. All servers accept one token."""

    def __init__(self, directory: Path, servers: int, ttl_s: int = TTL_S) -> None:
        self._ttl_s = ttl_s
        self._directory = directory
        self.token_file = directory / "token"
        self.token_file.write_text(_TOKEN)
        self.token = _TOKEN
        self.etcd = EtcdProcess(_made(directory / "etcd"))
        self.servers = [self._server(number) for number in range(servers)]
        self.executors: list[ExecutorProcess] = []
        self._options: dict[ExecutorProcess, tuple[str, ...]] = {}

    def __enter__(self) -> Self:
        try:
            self.etcd.ensure_started()
            for server in self.servers:
                server.start()
            for server in self.servers:
                server.wait_until_ready()
        except BaseException:
            self.__exit__()
            raise
        return self

    def _server(self, number: int) -> NodeProcess:
        directory = _made(self._directory / f"server-{number}")
        token = _made(directory / "data") / FILE_NAME
        token.write_text(_TOKEN)
        token.chmod(0o600)
        return NodeProcess(
            directory,
            DECUBE_STORE_BACKEND="etcd",
            DECUBE_STORE_ENDPOINTS=self.etcd.etcd_address,
            DECUBE_STORE_LEADER_TTL=f"{TTL_S}s",
            DECUBE_JOBS_EXECUTOR_TTL=f"{self._ttl_s}s",
            DECUBE_JOBS_LOG_LOCATION=str(self._directory / "logs"),
            DECUBE_JOBS_SECRET_KEY_FILE=str(self._directory / "jobs.key"),
        )

    def add_executor(self, address: str, name: str = "", *options: str) -> ExecutorProcess:
        """Start one more executor, which uses the server at an address."""
        directory = _made(self._directory / f"executor-{len(self.executors)}")
        executor = ExecutorProcess(directory / "data", address)
        executor.name = name or executor.name
        self.executors.append(executor)
        self._options[executor] = options
        self.start(executor)
        return executor

    def start(self, executor: ExecutorProcess) -> None:
        """Start an executor that is not running."""
        executor.start("--token-file", str(self.token_file), *self._options.get(executor, ()))

    def request(self, method: str, path: str, body: object = None, tolerated: int = 0) -> Any:  # noqa: ANN401 - JSON
        """Ask the servers in turn until one succeeds or responds with the `tolerated` status."""
        with httpx2.Client(
            headers={"authorization": f"Bearer {self.token}"}, verify=NO_CAS
        ) as client:
            ends_s = time.monotonic() + WAIT_S_MAX
            for server in itertools.cycle(self.servers):
                if time.monotonic() > ends_s:
                    break
                url = f"http://{server.rest_address}/api/v1/{path}"
                try:
                    response = client.request(method, url, json=body, timeout=_REQUEST_S_MAX)
                except httpx2.TransportError:
                    time.sleep(0.05)  # noqa: TID251 - it is starting
                    continue
                if response.status_code < httpx2.codes.INTERNAL_SERVER_ERROR:
                    assert response.is_success or response.status_code == tolerated, response.text
                    return response.json()
        raise AssertionError(f"no server answered {method} {path}")

    def taken_slots(self) -> int:
        """Return the number of places that runs take below limits, as etcd has it."""
        start, end = (base64.b64encode(key).decode() for key in (_SLOTS, _SLOTS[:-1] + b"0"))
        body = {"key": start, "range_end": end, "count_only": True}
        url = f"http://{self.etcd.etcd_address}/v3/kv/range"
        response = httpx2.post(url, json=body, verify=NO_CAS, timeout=WAIT_S_MAX)
        return int(response.json().get("count", 0))

    def run(self, run_id: str) -> dict[str, Any]:
        """Return a run."""
        found: dict[str, Any] = self.request("GET", f"runs/{run_id}")["run"]
        return found

    def __exit__(self, *_: object) -> None:
        for executor in self.executors:
            executor.close()
        for server in self.servers:
            server.kill()
        self.etcd.kill()


class SecuredFleet(Fleet):
    """A fleet with the orchestrator and access control, whose token is an administrator's."""

    def __enter__(self) -> Self:
        for server in self.servers:
            server.command.append("--orchestrator")
            server.environment["DECUBE_ORCHESTRATOR_ADDRESS"] = f"127.0.0.1:{free_port()}"
        super().__enter__()
        try:
            self.token = self.request("POST", "access/init", {"user": "ada"})["token"]
            self.token_file.write_text(self.token)
            self.request("PUT", "access", {"is_on": True})
        except BaseException:
            self.__exit__()
            raise
        return self


def power_cut(executor: ExecutorProcess) -> None:
    """Kill an executor with its supervisor and its jobs."""
    executor.kill()
    # First the supervisor, which would otherwise record that its jobs were killed.
    with contextlib.suppress(StopIteration, ProcessLookupError):
        os.kill(executor.supervisor(), signal.SIGKILL)
    for pid in executor.processes():
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def _made(directory: Path) -> Path:
    directory.mkdir()
    return directory
