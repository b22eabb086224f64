"""Mube's settings: a file with the nodes, and variables of the environment."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.durations import parse_duration
from decube.kit.errors import Invalid
from decube.kit.text_files import read_text
from decube.parts.orchestrator.validation import formats

if TYPE_CHECKING:
    from collections.abc import Mapping

FILE: Final = "MUBE_APISERVER_CONFIG"
TIMEOUT: Final = "MUBE_NODE_NOTREADY_TIMEOUT"
_TIMEOUT_S: Final = 30.0
_PORT_MAX: Final = 65_535


class RegisteredNode(msgspec.Struct, frozen=True):
    """A node that may send heartbeats."""

    name: str = ""
    ip: str = ""
    port: int = 0


class _File(msgspec.Struct, frozen=True, rename="camel"):
    listen_address: str = ""
    nodes: tuple[RegisteredNode, ...] = ()


class NodeInventory(msgspec.Struct, frozen=True):
    """The nodes by name, and the time after which a silent one is not ready."""

    nodes: dict[str, RegisteredNode]
    timeout_s: float = _TIMEOUT_S


def read_registry(environment: Mapping[str, str]) -> NodeInventory | None:
    """Return Mube's settings; None if the environment names no file. Raises `Invalid`."""
    path = environment.get(FILE, "")
    if not path:
        return None
    try:
        found = msgspec.yaml.decode(read_text(Path(path)), type=_File)
    except (OSError, ValueError, msgspec.DecodeError) as error:
        raise Invalid(f"cannot read the nodes in {path}, which {FILE} names: {error}") from error
    if not found.nodes:
        raise Invalid(f"{path} has no nodes")
    for number, node in enumerate(found.nodes):
        if fault := _fault(node):
            raise Invalid(f"{path}: nodes[{number}].{fault}")
    return NodeInventory({node.name: node for node in found.nodes}, _timeout_s(environment))


def _fault(node: RegisteredNode) -> str:
    """Return what is wrong with a node, "" if nothing is."""
    if fault := formats.subdomain(node.name):
        return f"name: {fault}"
    if not node.ip:
        return "ip is empty"
    return "" if 1 <= node.port <= _PORT_MAX else f"port: {node.port} is not in 1..{_PORT_MAX}"


def _timeout_s(environment: Mapping[str, str]) -> float:
    """Return the timeout. As in Mube, a wrong one has no effect."""
    try:
        timeout_s = parse_duration(environment.get(TIMEOUT, "")).seconds
    except ValueError:
        return _TIMEOUT_S
    return timeout_s if timeout_s > 0 else _TIMEOUT_S
