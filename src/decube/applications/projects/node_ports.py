"""Asks the nodes whether their programs listen on ports. A Service would take their visitors."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.applications.projects.conflicts import port_error
from decube.kit.errors import DecubeError
from decube.kit.tasks import for_each_concurrently
from decube.kube.kinds import NODES
from decube.kube.metadata import name_of
from decube.kube.nodes import LISTENERS_PATH, is_node_ready, is_simulated, node_ips_of

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object
    from decube.kube.api import Node

_NODE_S_MAX: Final = 5.0


async def require_no_listeners(
    admin: KubernetesClient,
    nodes: Sequence[Node],
    ports: Mapping[tuple[int, str], Object],
    *,
    names_nodes: bool,
) -> list[str]:
    """Raise `Conflict` if a program has one of the ports. Returns warnings about silent nodes."""
    taken: list[tuple[tuple[int, str], str]] = []
    silent: list[str] = []

    async def ask(node: Node) -> None:
        try:
            listeners = await _read_listeners(admin, node)
        except DecubeError, msgspec.ValidationError:
            silent.append(name_of(node))
        else:
            taken.extend((port, name_of(node)) for port in listeners if port in ports)

    real = [node for node in nodes if not is_simulated(node)]
    await for_each_concurrently([n for n in real if is_node_ready(n)], ask)
    if taken:
        port, node = min(taken)
        place = f"the node {node}" if names_nodes else "a node"
        raise port_error(f"a program on {place}", port, ports[port])
    if not silent:
        return []
    which = f"the node {min(silent)}" if names_nodes else "a node"
    return [f"{which} did not say whether another program already serves the published ports"]


async def _read_listeners(admin: KubernetesClient, node: Node) -> set[tuple[int, str]]:
    path = NODES.path("", name_of(node), "proxy") + LISTENERS_PATH
    response = await admin.with_timeout(_NODE_S_MAX).call("GET", path)
    addresses = {"", *node_ips_of(node)}
    listeners = msgspec.convert(response, list[tuple[str, int, str]])
    return {(port, protocol) for address, port, protocol in listeners if address in addresses}
