"""Serves the requests with which agents acquire, renew and release fences.

Whether a claim gets a new term is read from the store after the ledger, which the grant then
compares. Caches only choose partners, and any partner is safe.
"""

from __future__ import annotations

import zlib
from ipaddress import ip_network
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.apiserver.auth.agents import AGENT_OF_NODE, NodeName
from decube.kit.errors import Unavailable
from decube.kube.errors import StatusError
from decube.kube.fencing.ledger import Assessment, serve_request
from decube.kube.fencing.marks import can_fence, is_withdrawn, singleton_of
from decube.kube.fencing.protocol import (
    FENCES_PATH,
    FenceRequest,
    FenceResponse,
    singleton_fence,
    volume_of_fence,
)
from decube.kube.fencing.table import new_term, read_ledger
from decube.kube.kinds import NODES, PERSISTENT_VOLUMES, PODS
from decube.kube.local_volumes import node_name_of_local_volume
from decube.kube.metadata import annotations_of, name_of, uid_of
from decube.kube.nodes import is_simulated, pod_cidrs_of, ready_condition_status
from decube.kube.pod_tunnel import TUNNEL_MODE_ANNOTATION
from decube.kube.pods import is_terminal
from decube.kube.replicated_volumes import copy_node_of
from decube.serving.rest.routing import post

if TYPE_CHECKING:
    from decube.kube.api import Node
    from decube.kube.fencing.ledger import Fence
    from decube.kube.fencing.protocol import FenceClaim, Verdict
    from decube.registry.cache.listers import ObjectLister
    from decube.store.protocol import Store

_ATTEMPTS_MAX: Final = 8
_PARTNER_IPS_MAX: Final = 4


class FenceHandler:
    """Applies the rules of the ledger to the requests of agents."""

    def __init__(self, store: Store, listers: ObjectLister) -> None:
        self._store, self._listers = store, listers

    @post(FENCES_PATH + "{node}", AGENT_OF_NODE, seat="none", example={"released": ["4f1c"]})
    async def renew_fences(self, node: NodeName, body: FenceRequest) -> FenceResponse:
        """Acquire, renew and release the fences of a node, and list those that it is partner of."""
        for _ in range(_ATTEMPTS_MAX):
            reading = await read_ledger(self._store)
            assessments = {
                claim.id: await self._assess(node, claim, reading.ledger.fences.get(claim.fence))
                for claim in body.claims
            }
            ledger, response = serve_request(reading.ledger, node, body, assessments, new_term)
            if await reading.save(self._store, ledger):
                verdicts = {
                    claim_id: await self._with_partner_ips(node, verdict)
                    for claim_id, verdict in response.verdicts.items()
                }
                return replace(response, verdicts=verdicts)
        raise Unavailable("the record of the fences changes too often: try again")

    async def _assess(self, node: str, claim: FenceClaim, fence: Fence | None) -> Assessment:
        try:
            if volume_of_fence(claim.fence):
                return await self._assess_volume(node, claim)
            if not claim.term and (obstacle := await self._check_singleton(node, claim)):
                return Assessment(obstacle=obstacle)
            current = fence.partner if fence is not None and fence.holder == node else ""
            return Assessment(await self._choose_partner(node, claim.fence, current))
        except StatusError as error:  # An unreadable object must not hold up other claims.
            return Assessment(obstacle=str(error))

    async def _assess_volume(self, node: str, claim: FenceClaim) -> Assessment:
        listers, name = self._listers, volume_of_fence(claim.fence)
        read = listers.get_from_cache_or_store if claim.term else listers.get_from_store
        volume = await read(PERSISTENT_VOLUMES, "", name)
        if volume is None or node_name_of_local_volume(volume) != node:
            return Assessment(obstacle=f"the volume {name} is not on this node")
        if is_withdrawn(volume):
            return Assessment(obstacle=f"the volume {name} is handed over to another node")
        return Assessment(copy_node_of(volume) or node)

    async def _check_singleton(self, node: str, claim: FenceClaim) -> str:
        """Return why a pod may not have the fence of a singleton even if it is free, or ""."""
        namespace = claim.pod.namespace
        pod = await self._listers.get_from_store(PODS, namespace, claim.pod.name)
        if pod is None or uid_of(pod) != claim.pod.uid or pod["spec"].get("nodeName") != node:
            return "the servers do not have this pod; a static pod cannot be a singleton"
        if singleton_fence(namespace, singleton := singleton_of(pod)) != claim.fence:
            return "the pod is not of this singleton"
        for other in await self._listers.list_objects(PODS, namespace):
            host = other["spec"].get("nodeName", node)
            if singleton_of(other) == singleton and host != node and not is_terminal(other):
                found = await self._listers.get_from_cache_or_store(NODES, "", host)
                if found is not None and not can_fence(found) and not is_simulated(found):
                    return f"waiting until the pod {name_of(other)} is gone: {host} cannot fence it"
        return ""

    async def _choose_partner(self, holder: str, fence: str, current: str) -> str:
        """Keep a partner that is ready. Without any, the holder is its own."""
        if current not in ("", holder):
            partner = await self._listers.get_from_cache_or_store(NODES, "", current)
            if partner is not None and _can_be_partner(partner):
                return current
        nodes = await self._listers.list_objects(NODES)
        names = [name_of(node) for node in nodes if _can_be_partner(node)]
        others = [name for name in names if name != holder] or [holder]
        return others[zlib.crc32(fence.encode()) % len(others)]

    async def _with_partner_ips(self, node: str, verdict: Verdict) -> Verdict:
        if verdict.partner in ("", node):
            return verdict
        try:
            partner = await self._listers.get_from_cache_or_store(NODES, "", verdict.partner)
            return replace(verdict, partner_ips=_ips_of(partner) if partner else ())
        except StatusError, ValueError:  # The holder reports that its partner is silent.
            return verdict


def _can_be_partner(node: Node) -> bool:
    return can_fence(node) and ready_condition_status(node) == "True"


def _ips_of(node: Node) -> tuple[str, ...]:
    """With WireGuard, firewalls pass only the tunnel. A node's end of it is its bridge's IP."""
    addresses = node.get("status", {}).get("addresses") or ()
    ips = [entry["address"] for entry in addresses if entry["type"] == "InternalIP"]
    if annotations_of(node).get(TUNNEL_MODE_ANNOTATION) == "wireguard":
        ips = [*(str(ip_network(cidr)[1]) for cidr in pod_cidrs_of(node)), *ips]
    return tuple(ips[:_PARTNER_IPS_MAX])
