"""Runs `tools/peers/kubesim`: client-go nodes, and loads with the CPU time of all sides."""

from __future__ import annotations

import operator
from contextlib import contextmanager
from dataclasses import dataclass
from threading import Timer
from typing import TYPE_CHECKING, Any

from tools.bench.processes import cpu_s
from tools.bench.programs import CLIENT_SECONDS_MAX, FailedError, Held, held

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping
    from contextlib import AbstractContextManager

    from tools.bench.planes import Plane

PROGRAM = "kubesim"


@dataclass(frozen=True)
class Load:
    """Result of a load. CPU times are for one operation.

    That of the server includes the deletion of the objects, which follows the timed part. Those of
    the clients, the nodes and DeCube's etcd cover only the timed part, whose rate they limit.
    """

    count: int
    seconds: float
    p50_ms: float
    p99_ms: float
    content_type: str
    server_cpu_ms: float
    clients_cpu_ms: float
    nodes_cpu_ms: float
    etcd_cpu_ms: float = 0.0

    @property
    def rate(self) -> float:
        """Operations per second."""
        return self.count / self.seconds


@dataclass(frozen=True)
class Cluster:
    """A control plane with kubesim's nodes."""

    plane: Plane
    nodes: Held

    def load(self, command: str, **flags: float | str) -> Load:
        """Run a load until it has deleted its objects."""
        with _started(self.plane, command, flags) as clients, _limited(clients):
            clients.wait_for_output("ready")
            before_s = self.plane.cpu_s()

            def used_s() -> tuple[float, float, float]:
                return cpu_s(clients.pid), cpu_s(self.nodes.pid), self.plane.etcd.cpu_s()

            started_s = used_s()
            result = clients.read_result()
            clients_s, nodes_s, etcd_s = map(operator.sub, used_s(), started_s, strict=False)
            clients.end()
        if not result["count"]:
            raise FailedError(f"kubesim {command} completed no operation")
        each_ms = 1000 / result["count"]
        return Load(
            **result,
            server_cpu_ms=(self.plane.cpu_s() - before_s) * each_ms,
            clients_cpu_ms=clients_s * each_ms,
            nodes_cpu_ms=nodes_s * each_ms,
            etcd_cpu_ms=etcd_s * each_ms,
        )

    def writes_of_nodes(self) -> dict[str, Any]:
        """Return the nodes' writes since the previous call: `Writes` in kubesim's nodes.go."""
        self.nodes.request_result()
        return self.nodes.read_result()

    def set_paused(self, *, is_paused: bool) -> None:
        """Stop or resume the nodes' lease renewals."""
        self.nodes.request_result("pause" if is_paused else "resume")
        self.nodes.read_result()


@contextmanager
def cluster(plane: Plane, nodes: int) -> Iterator[Cluster]:
    """Run nodes on a control plane."""
    with _started(plane, "nodes", {"count": nodes}) as process:
        with _limited(process):
            process.wait_for_output("ready")
        yield Cluster(plane, process)


def cpu_of_load(
    plane: Plane, command: str, **flags: float | str
) -> tuple[dict[str, Any], list[float]]:
    """Run a load that keeps its objects; return its result and each process's CPU time in it."""
    with _started(plane, command, {**flags, "keep": "true"}) as clients, _limited(clients):
        clients.wait_for_output("ready")
        before_s = [cpu_s(pid) for pid in plane.pids]
        result = clients.read_result()
        used_s = [cpu_s(pid) - start_s for pid, start_s in zip(plane.pids, before_s, strict=True)]
        clients.end()
    return result, used_s


@contextmanager
def request_loads(plane: Plane, objects: int) -> Iterator[Callable[[str], Load]]:
    """Create the fixtures of `kubesim requests`; return a function that runs one of its loads."""

    def run(name: str) -> Load:
        server_s, clients_s = plane.cpu_s(), cpu_s(clients.pid)
        with _limited(clients):
            clients.request_result(name)
            result = clients.read_result()
        each_ms = 1000 / result["count"]
        return Load(
            **result,
            server_cpu_ms=(plane.cpu_s() - server_s) * each_ms,
            clients_cpu_ms=(cpu_s(clients.pid) - clients_s) * each_ms,
            nodes_cpu_ms=0,
        )

    with _started(plane, "requests", {"objects": objects}) as clients:
        with _limited(clients):
            clients.wait_for_output("ready")
        yield run


def _started(
    plane: Plane, command: str, flags: Mapping[str, float | str]
) -> AbstractContextManager[Held]:
    options = [f"-{name}={value}" for name, value in flags.items()]
    kubeconfigs = ":".join(map(str, (plane.kubeconfig, *plane.other_kubeconfigs)))
    return held([PROGRAM, command, *options], {"KUBECONFIG": kubeconfigs})


@contextmanager
def _limited(process: Held) -> Iterator[None]:
    """Kill a client that takes too long, which ends the wait for its output."""
    timer = Timer(CLIENT_SECONDS_MAX, process.kill)
    timer.start()
    try:
        yield
    finally:
        timer.cancel()
