"""Queries the server of this machine as its owner, and other servers as an anonymous client.

All methods block for at most the timeout of each request, and raise `DecubeError`.
"""

from __future__ import annotations

import json
from email.utils import parsedate_to_datetime
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from urllib.parse import urlsplit

import msgspec

from decube.client.responses import failure_reason
from decube.client.rest import RestClient
from decube.client.routes import EXECUTORS, PROBLEMS
from decube.client.tls import insecure_tls_context
from decube.config.cluster_paths import MANAGER_SOCKET, SERVER_MANAGER_DIRECTORY
from decube.etcd_clusters.types import ClusterStatus
from decube.installation.server_list import read_server_state
from decube.kit.errors import DecubeError, Unavailable, Unimplemented
from decube.kit.http.connections import BlockingConnection
from decube.kit.net.addresses import Address
from decube.kit.net.unix_sockets import OWNER_SOCKET
from decube.model.replication import NOT_REPLICATED, ReplicationState

if TYPE_CHECKING:
    from datetime import datetime
    from pathlib import Path

TIMEOUT_S: Final = 5.0
_BODY_BYTES_MAX: Final = 1 << 16


class LocalServer:
    """The server on a data directory, which need not run."""

    def __init__(self, directory: Path, timeout_s: float = TIMEOUT_S) -> None:
        self.directory = directory
        self._timeout_s = timeout_s

    @property
    def has_rest_api(self) -> bool:
        """Whether it has opened the owner's socket. A server that waits for others has not."""
        return (self.directory / OWNER_SOCKET).is_socket()

    @property
    def kubeconfig(self) -> Path:
        """The administrator's kubeconfig, which exists if the orchestrator is enabled."""
        return self.directory / "kubernetes/kubeconfig"

    def client(self, timeout_s: float = 0.0) -> RestClient:
        """Return a new client of its REST API, with all permissions."""
        return RestClient(f"unix:{self.directory / OWNER_SOCKET}", timeout_s or self._timeout_s)

    def info(self) -> dict[str, Any]:
        """Return the response of `/node/info`."""
        return dict(self.client().call("GET", "/node/info"))

    def backup_warnings(self) -> list[str]:
        """Return what the server says about default backups and their copies, if it runs."""
        try:
            problems = self.client().call("GET", PROBLEMS, query={"source": "copies"})["problems"]
        except DecubeError:
            return []
        of_cluster = (problem for problem in problems if not problem.get("namespace"))
        return [f"{problem['message']}; {problem['next_step']}" for problem in of_cluster]

    def find_problem(self) -> str:
        """Return why it is unhealthy, or ""."""
        return str(self.client().health({}).get("reason", ""))

    def cluster(self) -> ClusterStatus | None:
        """Return the status of its etcd cluster, also without a quorum; None if it has none."""
        socket = self.directory / SERVER_MANAGER_DIRECTORY / MANAGER_SOCKET
        # A first server has a manager before it has an etcd member, to find the other servers.
        state = read_server_state(self.directory)
        if not socket.is_socket() or (state is not None and state.backend != "cluster"):
            return None
        # The manager itself waits for members that do not respond.
        status = RestClient(f"unix:{socket}", 2 * self._timeout_s).call("GET", "/cluster")
        return msgspec.convert(status, ClusterStatus)

    def replication(self) -> ReplicationState:
        """Return its role, and its primary or standbys."""
        if self.info()["role"] == "none":
            return NOT_REPLICATED
        return msgspec.convert(self.client().call("GET", "/api/v1/replication"), ReplicationState)

    def executors(self) -> list[dict[str, Any]]:
        """Return the connected executors."""
        try:
            return list(self.client().call("GET", EXECUTORS)["executors"])
        except Unimplemented:  # Jobs are disabled.
            return []

    def restarts_in_turn(self) -> bool:
        """Return whether other servers of its store must keep running while this one restarts."""
        state = read_server_state(self.directory)
        if state is not None and state.uses_postgres:
            return len(state.server_list.servers) > 1
        return self.cluster() is not None

    def other_servers(self) -> dict[str, str]:
        """Return the URL of the REST API of each other server, by its name."""
        state = read_server_state(self.directory)
        if state is not None and state.uses_postgres:
            own = urlsplit(_url(self.info()["address"]))
            return {
                server.name: f"{own.scheme}://{Address(server.host, own.port or 0)}"
                for server in state.server_list.servers
                if server != state.own
            }
        cluster = self.cluster()
        if cluster is None:
            peers = self.replication().peers
            return {peer.node_id: _url(peer.rest_address) for peer in peers if peer.rest_address}
        # The members of a cluster share their settings, and so their ports.
        own = urlsplit(_url(self.info()["address"]))
        own_host = next(
            (_host(entry.peer_url) for entry in cluster.machines if entry.name == cluster.machine),
            "",
        )
        return {
            machine.name: f"{own.scheme}://{Address(_host(machine.peer_url), own.port or 0)}"
            for machine in cluster.machines
            if _host(machine.peer_url) not in ("", own_host)
        }


class PublicResponse(NamedTuple):
    """The fields of a JSON response, and the server's time if it sends one."""

    fields: dict[str, Any]
    time: datetime | None


def fetch_public(url: str, timeout_s: float = TIMEOUT_S) -> PublicResponse:
    """Read a public route of a server, whatever its status.

    The certificate is not verified: no credentials are sent, and a wrong clock, which makes every
    certificate invalid, is one of the problems that callers look for.
    """
    parts = urlsplit(url)
    tls = insecure_tls_context() if parts.scheme == "https" else None
    connection = BlockingConnection(parts.hostname or "", parts.port, timeout_s=timeout_s, tls=tls)
    try:
        response = connection.request("GET", parts.path or "/")
        date, body = response.headers.get("date"), response.read(_BODY_BYTES_MAX)
        time = parsedate_to_datetime(date) if date else None
        fields = json.loads(body) if body.startswith(b"{") else {}
    except (OSError, EOFError, ValueError) as error:
        raise Unavailable(f"cannot reach {parts.netloc}: {failure_reason(error)}") from error
    finally:
        connection.close()
    return PublicResponse(fields, time)


def _url(address: str) -> str:
    return address if "://" in address else f"http://{address}"


def _host(url: str) -> str:
    return urlsplit(url).hostname or ""
