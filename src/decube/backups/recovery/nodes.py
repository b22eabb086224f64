"""Finds out which nodes of the snapshot are lost, and frees their pods.

A node is lost if it does not report, and its agent's port does not respond either. One that only
does not know the new server's address has newer files than any backup, and runs its pods.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from datetime import datetime
from typing import TYPE_CHECKING, Final

from decube.backups.recovery.attempt import POLL_S
from decube.backups.recovery.types import REPEAT
from decube.kit.errors import Conflict, DecubeError, NotFound
from decube.kit.tasks import for_each_concurrently
from decube.kube.kinds import LEASES, NODES, PERSISTENT_VOLUMES, PODS
from decube.kube.local_volumes import (
    is_local_path_volume,
    node_name_of_local_volume,
    volume_directory_state,
)
from decube.kube.metadata import (
    annotations_of,
    controller_of,
    is_terminating,
    key_of,
    name_of,
    uid_of,
)
from decube.kube.namespaces import NODE_LEASE_NAMESPACE
from decube.kube.nodes import KUBELET_PORT, is_node_unreachable
from decube.kube.pods import MIRROR_ANNOTATION, is_terminal

if TYPE_CHECKING:
    from collections.abc import Collection

    from decube.backups.recovery.attempt import Attempt
    from decube.backups.recovery.types import Recovery
    from decube.kube.api import Node, Pod

_REPORT_S_MAX: Final = 60.0
"""How long a running agent gets to connect again, and then to report its volumes."""
_CONNECT_S_MAX: Final = 5.0


async def find_living_nodes(attempt: Attempt) -> set[str]:
    """Return the nodes that are not lost, once the node monitor has judged all of them."""
    api, clock = attempt.api, attempt.context.clock
    first = await _renewals(attempt)
    deadline_s = clock.monotonic_s() + _REPORT_S_MAX
    while True:
        nodes = {name_of(node): node for node in (await api.list(NODES, {}))[0]}
        renewed = {name for name, _ in (await _renewals(attempt)).items() - first.items()}
        new = {name for name, node in nodes.items() if _has_joined_since(node, attempt.recovery)}
        survivors = {attempt.recovery.node, *attempt.recovery.survivors, *renewed, *new}
        silent = [node for name, node in nodes.items() if name not in survivors]
        is_overdue = clock.monotonic_s() > deadline_s
        if is_overdue or all(is_node_unreachable(node) for node in silent):
            others = [node for name, node in nodes.items() if name in survivors]
            running = await _running_agents(silent, {a for n in others for a in _addresses(n)})
            if is_overdue or not running:
                break
        await clock.sleep(POLL_S)
    for name in running:
        attempt.add_gap(
            f"node {name}",
            "it still runs, but does not reach this server, so its volumes and pods stay there",
            f"run `decube join {attempt.recovery.host}` on it, or switch it off; then {REPEAT}",
        )
    lost = {*attempt.recovery.lost_nodes, *map(name_of, silent)} - survivors - running
    await attempt.save(survivors=tuple(sorted(survivors)), lost_nodes=tuple(sorted(lost)))
    await _wait_for_volume_states(attempt, survivors)
    return survivors | running


async def remove_lost_nodes(attempt: Attempt) -> None:
    """Delete the lost nodes with their pods, for which controllers would wait for minutes."""
    api, lost = attempt.api, attempt.recovery.lost_nodes
    for name in lost:
        with suppress(NotFound):
            await api.delete(NODES, "", name)

    async def remove(pod: Pod) -> None:
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": uid_of(pod)}}
        try:
            with suppress(NotFound, Conflict):
                await api.delete(PODS, *key_of(pod), options)
            if _needs_successor(pod):
                await api.create(PODS, key_of(pod)[0], _successor_of(pod))
        except DecubeError as error:
            attempt.add_gap(f"pod {'/'.join(key_of(pod))}", error.message, "create it again")

    pods = (await api.list(PODS, {}))[0]
    await for_each_concurrently([p for p in pods if p["spec"].get("nodeName") in lost], remove)


def _has_joined_since(node: Node, recovery: Recovery) -> bool:
    return datetime.fromisoformat(node["metadata"]["creationTimestamp"]) > recovery.created_at


async def _renewals(attempt: Attempt) -> dict[str, str]:
    leases = (await attempt.api.list(LEASES, {}, NODE_LEASE_NAMESPACE))[0]
    return {name_of(lease): lease["spec"].get("renewTime") or "" for lease in leases}


async def _running_agents(nodes: Collection[Node], taken: Collection[str]) -> set[str]:
    """Return the nodes at whose address an agent listens, unless another node has `taken` it."""
    running = set()

    async def probe(node: Node) -> None:
        endpoint = node.get("status", {}).get("daemonEndpoints", {}).get("kubeletEndpoint", {})
        for address in _addresses(node):
            if address not in taken:
                with suppress(OSError):
                    async with asyncio.timeout(_CONNECT_S_MAX):
                        port = endpoint.get("Port") or KUBELET_PORT
                        (await asyncio.open_connection(address, port))[1].close()
                    running.add(name_of(node))

    await for_each_concurrently(nodes, probe)
    return running


def _addresses(node: Node) -> list[str]:
    entries = node.get("status", {}).get("addresses") or ()
    return [entry["address"] for entry in entries if entry["type"] == "InternalIP"]


async def _wait_for_volume_states(attempt: Attempt, nodes: Collection[str]) -> None:
    """Wait until the agents have said which directories they have."""
    clock = attempt.context.clock
    deadline_s = clock.monotonic_s() + _REPORT_S_MAX
    while clock.monotonic_s() < deadline_s:
        volumes = filter(is_local_path_volume, (await attempt.api.list(PERSISTENT_VOLUMES, {}))[0])
        if all(volume_directory_state(v) for v in volumes if node_name_of_local_volume(v) in nodes):
            return
        await clock.sleep(POLL_S)


def _needs_successor(pod: Pod) -> bool:
    """Return whether a pod should run for ever, and no controller would create it again."""
    is_mirror = MIRROR_ANNOTATION in annotations_of(pod)
    has_ended = is_terminal(pod) or is_terminating(pod)
    is_service = pod["spec"].get("restartPolicy") == "Always" and bool(pod["spec"]["containers"])
    return is_service and not (controller_of(pod) or is_mirror or has_ended)


def _successor_of(pod: Pod) -> dict[str, object]:
    kept = ("name", "labels", "annotations", "ownerReferences")
    dropped = ("nodeName", "ephemeralContainers")
    return {
        "metadata": {key: value for key, value in pod["metadata"].items() if key in kept},
        "spec": {key: value for key, value in pod["spec"].items() if key not in dropped},
    }
