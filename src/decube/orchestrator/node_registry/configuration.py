"""Reads the settings of the API of Mube, a legacy node registry: node list and timeout."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.durations import parse_duration
from decube.kit.errors import Invalid
from decube.kit.net.addresses import PORT_MAX
from decube.kit.text import read_text
from decube.kube.validation import formats

if TYPE_CHECKING:
    from collections.abc import Mapping

FILE: Final = "MUBE_APISERVER_CONFIG"
TIMEOUT: Final = "MUBE_NODE_NOTREADY_TIMEOUT"
_DEFAULT_TIMEOUT_S: Final = 30.0


class AllowedHeartbeatNode(msgspec.Struct, frozen=True):
    """The name, IP and port of a node that the configuration file allows to send heartbeats."""

    name: str = ""
    ip: str = ""
    port: int = 0


class _NodeHeartbeatConfigFile(msgspec.Struct, frozen=True, rename="camel"):
    listen_address: str = ""
    nodes: tuple[AllowedHeartbeatNode, ...] = ()


class NodeHeartbeatConfig(msgspec.Struct, frozen=True):
    """The settings of the legacy node heartbeat API: allowed nodes by name, and the timeout."""

    nodes: dict[str, AllowedHeartbeatNode]
    timeout_s: float = _DEFAULT_TIMEOUT_S


def read_node_heartbeat_config(environment: Mapping[str, str]) -> NodeHeartbeatConfig | None:
    """Read which nodes may use the legacy heartbeat API; None if unset. Raises `Invalid`."""
    path = environment.get(FILE, "")
    if not path:
        return None
    try:
        config = msgspec.yaml.decode(read_text(Path(path)), type=_NodeHeartbeatConfigFile)
    except (OSError, ValueError, msgspec.DecodeError) as error:
        raise Invalid(f"cannot read the nodes in {path}, which {FILE} names: {error}") from error
    if not config.nodes:
        raise Invalid(f"{path} has no nodes")
    for index, node in enumerate(config.nodes):
        if problem := _validate_node_name_ip_and_port(node):
            raise Invalid(f"{path}: nodes[{index}].{problem}")
    return NodeHeartbeatConfig(
        {node.name: node for node in config.nodes}, _heartbeat_timeout_s(environment)
    )


def _validate_node_name_ip_and_port(node: AllowedHeartbeatNode) -> str:
    """Validate a node in the configuration file. Return the error message, or "" if valid."""
    if problem := formats.subdomain(node.name):
        return f"name: {problem}"
    if not node.ip:
        return "ip is empty"
    return "" if 1 <= node.port <= PORT_MAX else f"port: {node.port} is not in 1..{PORT_MAX}"


def _heartbeat_timeout_s(environment: Mapping[str, str]) -> float:
    """Return the seconds without a heartbeat until a node is NotReady; the default if invalid."""
    try:
        timeout_s = parse_duration(environment.get(TIMEOUT, "")).seconds
    except ValueError:
        return _DEFAULT_TIMEOUT_S
    return timeout_s if timeout_s > 0 else _DEFAULT_TIMEOUT_S
