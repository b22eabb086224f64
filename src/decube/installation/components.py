"""Lists the nodes of a cluster, and the versions of its servers, agents and executors."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple

from decube.agent.api_servers import ApiServerAddressTracker
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.installation.local_server import TIMEOUT_S, fetch_public
from decube.kit.errors import Unavailable
from decube.kube.kinds import NODES
from decube.kube.metadata import name_of
from decube.kube.version import parse_decube_agent_version

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from pathlib import Path

    from decube.client.kubernetes.kubeconfig import ClientConfig
    from decube.installation.local_server import LocalServer
    from decube.kube.api import Node


class Component(NamedTuple):
    """A `server`, `agent` or `executor`, and its version; "" for an agent that reports none."""

    kind: str
    name: str
    version: str


def load_failover_config(kubeconfig: Path) -> ClientConfig:
    """Load a kubeconfig, with the servers that an agent has saved beside it. Raises `Invalid`."""
    config = load_client_config(kubeconfig)
    return ApiServerAddressTracker(config, kubeconfig.with_name("servers")).client_config


def read_kubernetes(kubeconfig: Path, path: str) -> Any:  # noqa: ANN401 - decoded JSON
    """Read a path of the Kubernetes API. Raises `DecubeError`."""

    async def read() -> object:
        client = KubernetesClient(load_failover_config(kubeconfig), timeout_s=TIMEOUT_S)
        try:
            return await client.call("GET", path)
        finally:
            client.close()

    return asyncio.run(read())


def list_nodes(kubeconfig: Path) -> list[Node]:
    """Return all nodes. Raises `DecubeError`."""
    return list(read_kubernetes(kubeconfig, NODES.path())["items"] or ())


def list_components(
    server: LocalServer | None, kubeconfig: Path | None, server_urls: Iterable[str] = ()
) -> list[Component]:
    """Return the components that this machine's credentials show. Raises `DecubeError`.

    Other servers that do not respond are left out.
    """
    components = []
    others = {url: url for url in server_urls}
    if server is not None:
        info = server.info()
        components.append(Component("server", info["node_id"], info["version"]))
        components += [
            Component("executor", executor["name"], executor["version"])
            for executor in server.executors()
        ]
        others = server.other_servers()
    for name, url in others.items():
        with suppress(Unavailable):
            components.append(
                Component("server", name, fetch_public(url).fields.get("version", ""))
            )
    if kubeconfig is not None:
        components += _agents(list_nodes(kubeconfig))
    return components


def _agents(nodes: Iterable[Node]) -> Iterator[Component]:
    for node in nodes:
        kubelet_version = node.get("status", {}).get("nodeInfo", {}).get("kubeletVersion", "")
        if (version := parse_decube_agent_version(kubelet_version)) is not None:
            yield Component("agent", name_of(node), version)
