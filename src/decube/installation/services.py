"""The services of an installation: their units, and how to tell that each of them works."""

from __future__ import annotations

import asyncio
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING

from decube.agent.api_servers import ApiServerAddressTracker
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.client.tls import ClientTls
from decube.installation import systemd, units
from decube.installation.configuration import resolve_settings
from decube.installation.layout import CONTAINERD_UNIT, UNITS, UPDATER_UNIT
from decube.installation.local_server import LocalServer
from decube.installation.server_list import has_member_data, read_server_state
from decube.jobs.executor.main import check_access
from decube.jobs.executor.options import ExecutorOptions
from decube.kit.presence import path_exists
from decube.kube.kinds import NODES

if TYPE_CHECKING:
    from decube.installation.configuration import ServerSettings
    from decube.installation.layout import Installation, Layout
    from decube.kube.api import Node

_TIMEOUT_S = 10.0


def render_units(
    layout: Layout, installation: Installation, server: ServerSettings | None = None
) -> dict[str, str]:
    """Return the text of each unit by its name, in the order of their start. Raises `Invalid`.

    `server` stands in for a configuration file that is not written yet.
    """
    rendered = {}
    if installation.containerd:
        containerd = Path(installation.containerd)
        rendered[CONTAINERD_UNIT] = units.render_containerd_unit(layout, containerd)
    if "server" in installation.roles:
        server = server or resolve_settings(layout, installation, {})
        writable, earlier = server.outside_directories(layout), server.earlier_directories(layout)
        rendered[UNITS["server"]] = units.render_server_unit(
            layout, installation, writable, earlier, has_old_names=server.has_old_names
        )
    if "node" in installation.roles:
        rendered[UNITS["node"]] = units.render_agent_unit(layout, installation)
    if "executor" in installation.roles:
        rendered[UNITS["executor"]] = units.render_executor_unit(layout, installation)
    if path_exists(layout.units / UPDATER_UNIT):
        rendered[UPDATER_UNIT] = units.render_updater_unit(layout, installation)
    return rendered


def find_server_problem(layout: Layout) -> str:
    """Return why the server does not serve, or "". Raises `DecubeError`.

    A degraded one serves, such as the first of two. A full one still serves reads.
    """
    if is_server_waiting(layout):
        return ""
    state = read_server_state(layout.server_data)
    if state is not None and state.backend != "embedded" and state.previous_hosts:
        return "the other servers do not know its new address yet"
    health = LocalServer(layout.server_data, _TIMEOUT_S).client().health({"exclude": "NOSPACE"})
    return str(health.get("reason", ""))


def is_server_waiting(layout: Layout) -> bool:
    """Return whether this server is a second or fourth one, which serves when one more joins."""
    state = read_server_state(layout.server_data)
    # After a removal from three or five, the last server of an even number still votes.
    if state is None or state.uses_postgres or has_member_data(layout.server_data):
        return False
    servers = state.server_list.servers
    return len(servers) % 2 == 0 and servers[-1:] == (state.own,)


def find_node_problem(layout: Layout, name: str) -> str:
    """Return why the node takes no pods, or "". Raises `DecubeError`."""
    node = asyncio.run(read_own_node(layout, name))
    conditions = {item["type"]: item for item in node.get("status", {}).get("conditions", [])}
    ready, network = conditions.get("Ready"), conditions.get("NetworkUnavailable")
    # The status may still be that of an earlier agent, or of the machine that this one replaces.
    started_at_s = int(systemd.status(UNITS["node"]).started_at_s)
    if not ready or datetime.fromisoformat(ready["lastHeartbeatTime"]).timestamp() < started_at_s:
        return "the agent has not reported the status of its node"
    if ready["status"] != "True":
        return ready.get("message") or "the node is not ready"
    if network and network["status"] == "True":
        return network.get("message") or "the node has no network for pods"
    return ""


async def read_own_node(layout: Layout, name: str) -> Node:
    """Read a Node with the agent's certificate, from any of its servers. Raises `DecubeError`."""
    config = load_client_config(layout.agent_kubeconfig)
    servers = ApiServerAddressTracker(config, layout.agent_data / "servers")
    api = KubernetesClient(servers.client_config, timeout_s=_TIMEOUT_S)
    try:
        return await api.get(NODES, "", name)
    finally:
        api.close()


def find_executor_problem() -> str:
    """Return why the executor takes no jobs, or "". Raises `Unavailable`."""
    return "" if systemd.status(UNITS["executor"]).message else "it has not registered"


def check_executor_access(layout: Layout, installation: Installation) -> None:
    """Raise the server's error unless it accepts the executor's token."""
    options = ExecutorOptions(
        server=",".join(installation.rest_urls),
        tls=ClientTls(cacert=layout.executor_ca),
        token_file=layout.executor_token,
        name=installation.name,
    )
    check_access(options)
