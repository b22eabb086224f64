"""Starts an agent from its parsed command line, without importing the argument parser."""

import asyncio
import os
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from decube.cli.kubernetes.connection import admin_kubeconfig
from decube.cli.terminal.output import log_to_stderr, print_line
from decube.client.rest import DEFAULT_ADDRESS, RestClient
from decube.client.tls import ClientTls
from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict, Invalid
from decube.kit.imports import import_structlog
from decube.kit.presence import path_exists

if TYPE_CHECKING:
    from decube.agent.options import SystemReserved


@dataclass(frozen=True)
class LocalServer:
    """The server that an agent without a kubeconfig asks for one."""

    given_address: str | None
    timeout_s: float
    tls: ClientTls
    token_file: Path | None

    @property
    def address(self) -> str:
        """The given address, else `DEFAULT_ADDRESS` itself: a pickled copy would count as given."""
        return self.given_address or DEFAULT_ADDRESS

    def client(self) -> RestClient:
        """Return a REST client of the server."""
        from decube.cli.server_selection import open_client

        return open_client(self.address, self.timeout_s, self.tls, self.token_file)


@dataclass(frozen=True, kw_only=True)
class AgentFlags:
    """The options of `decube agent`."""

    name: str
    join: tuple[str, str]
    """The values of `--server` and `--token`."""
    kubeconfig: Path | None
    data_dir: Path
    containerd: Path | None
    cni_dir: Path | None
    system_reserved: str
    connection: LocalServer
    options: Mapping[str, Any]
    """The fields of `AgentOptions` that do not depend on the machine or the cluster."""


def run_agent_until_signal(flags: AgentFlags) -> int:
    """Run an agent, and return the exit code. Raises `DecubeError`."""
    import_structlog()
    from decube.agent.options import AgentOptions
    from decube.agent.process import run
    from decube.agent.reservation import resolve_system_reserved
    from decube.client.kubernetes.kubeconfig import load_client_config
    from decube.cri.containerd_paths import locate_containerd

    log_to_stderr()
    resolve_system_reserved(flags.system_reserved, has_server=False)  # fails before the node joins
    reject_dev_node()
    name, file = _establish_identity(
        flags.name, flags.kubeconfig, flags.data_dir, flags.join, flags.connection
    )
    runtime = locate_containerd(flags.containerd).with_cni_option(flags.cni_dir)
    config = load_client_config(file)
    options = AgentOptions(
        name=name,
        containerd=runtime.socket,
        data=flags.data_dir,
        cni=runtime.cni,
        reserved=_resolve_system_reserved(flags.system_reserved, config.destination.host),
        kubeconfig=file,
        has_joined=file == flags.data_dir / "kubeconfig",
        **flags.options,
        **_read_mube_variables(),
    )
    return run(config, options, lambda ip: print_line(f"node/{name} is ready for pods at {ip}"))


def _read_mube_variables() -> dict[str, Any]:
    """Return the options that only the variables of DeCube's predecessor set."""
    from decube.agent.health import legacy_heartbeat_interval_s, status_endpoint_overrides_from_env

    return {
        "health": _parse_health_address(os.environ.get("MUBELET_HEALTH_LISTEN") or ":10250"),
        "heartbeats": os.environ.get("MUBE_API_SERVER", ""),
        "heartbeat_s": legacy_heartbeat_interval_s(os.environ),
        "reported": status_endpoint_overrides_from_env(os.environ),
    }


def _establish_identity(
    name: str,
    kubeconfig: Path | None,
    data_dir: Path,
    join: tuple[str, str],
    connection: LocalServer,
) -> tuple[str, Path]:
    """Return the node's name and kubeconfig. `join` has the values of `--server` and `--token`."""
    from decube.agent.node_name import determine_node_name, verify_certificate_matches_node

    file, own_file = kubeconfig or data_dir / "kubeconfig", data_dir / "kubeconfig"
    name = name or os.environ.get("MUBELET_NODE_NAME", "") or determine_node_name(file, data_dir)
    _update_kubeconfig(file, *join, name, is_own=file == own_file)
    if not (kubeconfig or path_exists(file)):
        file = _find_local_kubeconfig(connection, data_dir)
    verify_certificate_matches_node(file, name)
    return name, file


def _resolve_system_reserved(text: str, server_host: str) -> SystemReserved:
    from decube.agent.reservation import resolve_system_reserved
    from decube.installation.layout import UNITS, Layout
    from decube.kit.net.local_addresses import is_own_host

    # The agent of a server that has joined others may know only their addresses.
    has_server = path_exists(Layout().units / UNITS["server"]) or is_own_host(server_host)
    return resolve_system_reserved(text, has_server=has_server)


def reject_dev_node() -> None:
    """Raise `Conflict` while `decube dev` has the machine's pod network."""
    from decube.cli.dev.real_node import is_dev_node_running

    if is_dev_node_running():
        raise Conflict("this machine is the node of `decube dev`", hint="stop that first")


def _update_kubeconfig(file: Path, server: str, token: str, name: str, *, is_own: bool) -> None:
    """Join with a token, and follow `--server`. A kubeconfig of the user is never replaced."""
    from decube.agent.bootstrap import join_cluster, set_kubeconfig_server_address

    if token and (is_own or not path_exists(file)):
        _wait_for_server(lambda: join_cluster(server, token, name, file, SystemClock().now()))
    if server and is_own and path_exists(file):
        set_kubeconfig_server_address(server, name, file)


def _find_local_kubeconfig(connection: LocalServer, data_dir: Path) -> Path:
    """Return the kubeconfig of this machine's server. Only a former node waits for that server."""
    from decube.agent.node_name import NODE_NAME_FILE

    if not path_exists(data_dir / NODE_NAME_FILE):
        return admin_kubeconfig(connection)
    return _wait_for_server(lambda: asyncio.to_thread(admin_kubeconfig, connection))


def _wait_for_server[T](request: Callable[[], Awaitable[T]]) -> T:
    """Repeat a request until a server responds. SIGTERM and Ctrl-C exit with 0, as later on."""
    from decube.agent.server_wait import retry_until_server_responds
    from decube.kit.process.signals import run_until_signal

    results = []

    async def wait() -> None:
        results.append(await retry_until_server_responds(request, SystemClock()))

    run_until_signal(wait())
    if not results:
        raise SystemExit(0)
    return results[0]


def _parse_health_address(value: str) -> tuple[str, int]:
    """Parse `MUBELET_HEALTH_LISTEN`, such as `:10250` or `127.0.0.1:10250`, to host and port."""
    host, _, port = value.rpartition(":")
    if not port.isdecimal():
        raise Invalid(f'MUBELET_HEALTH_LISTEN is not an address: "{value}"', field="health")
    return host.strip("[]") or "0.0.0.0", int(port)  # noqa: S104 - other machines ask, too
