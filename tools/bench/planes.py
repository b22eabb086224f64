"""Control planes under load: the real one and DeCube, each with simulated nodes."""

from __future__ import annotations

import os
import secrets
import signal
import subprocess
import time
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from tests.support.etcd_clusters.etcd_pid import etcd_of_manager
from tests.support.replication.three_machines import free_peer_port, three_machines

from tools.bench.processes import cpu_s
from tools.kubernetes_cluster import PROGRAMS, ControlPlane
from tools.ports import free_port
from tools.servers import DECUBE, PEERS, NodeProcess, etcd_cluster

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from contextlib import AbstractContextManager

    Start = Callable[[Path], AbstractContextManager["Plane"]]

KUBERNETES = "Kubernetes 1.34.3"
KUBECTL = PROGRAMS / "kubectl"
IDLE_PERCENT_MAX = 5.0
IDLE_WAIT_S_MAX = 120
SHARED_SECRET = secrets.token_hex(32)


@dataclass(frozen=True)
class Plane:
    """A running control plane. `pids` include `etcd_pids`."""

    kubeconfig: Path
    pids: Sequence[int]
    etcd_pids: Sequence[int] = ()
    other_kubeconfigs: Sequence[Path] = ()
    """Those of further API servers, which get an equal share of kubesim's connections."""

    @property
    def etcd(self) -> Plane:
        """Only the etcd below DeCube, if it has one."""
        return Plane(self.kubeconfig, self.etcd_pids)

    def memory_mib(self) -> float:
        """Return the resident memory of all its processes."""
        pages = sum(int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in self.pids)
        return pages * os.sysconf("SC_PAGE_SIZE") / 2**20

    def cpu_s(self) -> float:
        """Return the CPU time of all its processes."""
        return sum(map(cpu_s, self.pids))

    def kubectl(self, *arguments: str) -> str:
        """Run kubectl."""
        environment = {"KUBECONFIG": str(self.kubeconfig), "HOME": str(self.kubeconfig.parent)}
        command = [str(KUBECTL), *arguments]
        return subprocess.run(
            command, env=environment, check=True, capture_output=True, text=True
        ).stdout

    @contextmanager
    def nodes(self, count: int) -> Iterator[int]:
        """Run simulated nodes with it; return their process."""
        command: list[str | Path] = [
            DECUBE,
            "simulate",
            "nodes",
            f"--count={count}",
            "--kubeconfig",
            self.kubeconfig,
        ]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            try:
                if process.stdout is None or "are ready" not in process.stdout.readline():
                    raise RuntimeError("the simulated nodes cannot register")
                yield process.pid
            finally:
                process.kill()


@contextmanager
def decube(directory: Path, program: Path = DECUBE, /, **settings: str) -> Iterator[Plane]:
    """Run a new server with the orchestrator."""
    directory.mkdir(parents=True)
    with NodeProcess(directory, DECUBE_ORCHESTRATOR_ADDRESS="127.0.0.1:0", **settings) as server:
        server.command[0] = str(program)
        server.command.append("--orchestrator")
        server.ensure_started()
        yield Plane(directory / "data" / "kubernetes" / "kubeconfig", [server.pid])


@contextmanager
def decube_on_etcd(directory: Path, **settings: str) -> Iterator[Plane]:
    """Run a new server with the backend `cluster`, whose only member is its own etcd."""
    manager = directory / "data" / "cluster" / "manager"
    try:
        with decube(
            directory,
            DECUBE_STORE_BACKEND="cluster",
            DECUBE_NODE_PEER_ADDRESSES=f"127.0.0.1:{free_peer_port()}",
            DECUBE_CLUSTER_ETCD_BINARY=str(PEERS / "server"),
            **settings,
        ) as plane:
            etcd = etcd_of_manager(manager)
            yield Plane(plane.kubeconfig, [*plane.pids, etcd], [etcd])
    finally:
        # etcd outlives a server that is killed.
        with suppress(FileNotFoundError, ProcessLookupError):
            os.kill(etcd_of_manager(manager), signal.SIGKILL)


@contextmanager
def three_decube_servers(directory: Path) -> Iterator[Plane]:
    """Run three new servers with the backend `cluster`, each with its member of etcd."""

    def prepare(server: NodeProcess) -> None:
        server.command.append("--orchestrator")
        for setting_of_tests in ("DECUBE_STORE_LEADER_TTL", "DECUBE_SNAPSHOT_ENABLED"):
            del server.environment[setting_of_tests]

    with three_machines(
        directory, prepare=prepare, DECUBE_ORCHESTRATOR_ADDRESS="127.0.0.1:0"
    ) as servers:
        first, *others = (server.data / "kubernetes" / "kubeconfig" for server in servers)
        etcd = [server.etcd_pid for server in servers]
        yield Plane(first, [*(server.pid for server in servers), *etcd], etcd, others)


@contextmanager
def decube_standby(directory: Path) -> Iterator[Plane]:
    """Run a new primary and a standby. Clients use the standby, which is the first process."""
    first, second = (f"127.0.0.1:{free_port()}" for _ in range(2))

    def server(role: str, address: str, peer: str) -> AbstractContextManager[Plane]:
        return decube(
            directory / role,
            DECUBE_NODE_ID=role,
            DECUBE_NODE_PEER_ADDRESSES=peer,
            DECUBE_CLUSTER_SECRET=SHARED_SECRET,
            DECUBE_REPLICATION_ROLE=role,
            DECUBE_REPLICATION_LISTEN_ADDRESS=address,
            DECUBE_REPLICATION_TOKEN=SHARED_SECRET,
        )

    with server("primary", first, second) as primary, server("standby", second, first) as standby:
        yield Plane(standby.kubeconfig, [*standby.pids, *primary.pids])


@contextmanager
def kubernetes(directory: Path, **options: str) -> Iterator[Plane]:
    """Run a new real control plane with its etcd."""
    directory.mkdir(parents=True)
    with ControlPlane(directory, **options) as plane:
        yield Plane(plane.kubeconfig, plane.pids)


@contextmanager
def three_kubernetes_servers(directory: Path) -> Iterator[Plane]:
    """Run a new real control plane with three API servers, each with its member of etcd."""
    directory.mkdir(parents=True)
    with (
        etcd_cluster(directory, 3) as members,
        ControlPlane(directory, *members) as plane,
    ):
        yield Plane(plane.kubeconfig, plane.pids, other_kubeconfigs=plane.kubeconfigs[1:])


def share_of_a_core(plane: Plane, seconds: float) -> float:
    """Return the CPU time that a control plane needs now, in percent of a core."""
    begun_s, before_s = time.monotonic(), plane.cpu_s()
    time.sleep(seconds)  # noqa: TID251 - measures other processes
    return 100 * (plane.cpu_s() - before_s) / (time.monotonic() - begun_s)


def wait_until_idle(plane: Plane) -> None:
    """Wait until a control plane has finished the work that requests left behind."""
    if all(share_of_a_core(plane, 1) > IDLE_PERCENT_MAX for _ in range(IDLE_WAIT_S_MAX)):
        raise TimeoutError(f"the control plane is still busy after {IDLE_WAIT_S_MAX} s")
