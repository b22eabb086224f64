"""Watches the other Nodes and the cluster's tunnel mode, and annotates this Node for its peers."""

from __future__ import annotations

import asyncio
import base64
from typing import TYPE_CHECKING, Final

from decube.agent.network.paths.peers import parse_peer_node
from decube.agent.node_state.problems import NETWORK_DEGRADED, NodeProblemType
from decube.client.kubernetes.informer import Informer
from decube.client.kubernetes.resource import field_query
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import DecubeError, Denied
from decube.kit.tasks import run_all
from decube.kube.kinds import CONFIG_MAPS, NODES
from decube.kube.metadata import annotations_of
from decube.kube.nodes import is_simulated
from decube.kube.pod_tunnel import (
    TUNNEL_CONFIG_MAP,
    TUNNEL_MODE_ANNOTATION,
    TUNNEL_MODE_KEY,
    TUNNEL_MODES,
    WIREGUARD_KEY_ANNOTATION,
)
from decube.kube.watch_stream.views import PEER_VIEW, peer_view

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.agent.network.paths.peers import PeerNode
    from decube.agent.node_state.problems import NodeProblemTracker
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock
    from decube.kube.api import Node
    from decube.kube.pod_tunnel import TunnelMode

_RETRIES: Final = BackoffPolicy(initial_s=0.5, max_s=3.0)
_OLD_SERVER_RETRY_S: Final = 30.0
_INVALID_ADDRESS: Final = NodeProblemType(NETWORK_DEGRADED, "NodeAddressInvalid")
_INVALID_MODE: Final = NodeProblemType(NETWORK_DEGRADED, "TunnelModeInvalid")
_NOT_PUBLISHED: Final = NodeProblemType(NETWORK_DEGRADED, "TunnelNotPublished")


class PeerNodeTracker:
    """Watches the other Nodes and the cluster's tunnel mode for pod traffic, such as WireGuard.

    Calls `on_change` when either changes.
    """

    def __init__(
        self,
        api: KubernetesClient,
        node: str,
        on_change: Callable[[], None],
        problems: NodeProblemTracker,
        clock: Clock,
    ) -> None:
        self.mode: TunnelMode | None = None
        """None until a server has told both the mode and the peers."""
        self.peers: dict[str, PeerNode] = {}
        self._api = api
        self._node = node
        self._on_change = on_change
        self._problems = problems
        self._clock = clock
        self._configured_mode: str | None = None
        self._own_annotations: dict[str, str] | None = None
        """None while this Node does not exist."""
        self._has_listed_nodes = False
        self._public_key = b""
        self._invalid_nodes: dict[str, str] = {}
        self._is_publication_due = asyncio.Event()

    def publish_own_wireguard_key(self, key: bytes) -> None:
        """Have this node's WireGuard public key written to its Node's annotation."""
        if key != self._public_key:
            self._public_key = key
            self._is_publication_due.set()

    async def run(self) -> None:
        """Watch Nodes and the tunnel mode, and annotate this Node. Raises `Unauthenticated`."""
        await run_all(
            self._watch_peer_nodes(),
            self._watch_tunnel_mode_config_map(),
            self._publish_own_tunnel_annotations(),
        )

    async def _watch_peer_nodes(self) -> None:
        informer = Informer(self._api, NODES, transform=peer_view, view=PEER_VIEW)
        before = self.peers
        peers: dict[str, PeerNode] = {}
        self._invalid_nodes, self._own_annotations = {}, None
        async for changes in informer.changes():
            for (_, name), node in changes:
                if name == self._node:
                    self._own_annotations = None if node is None else dict(annotations_of(node))
                    self._is_publication_due.set()
                elif peer := self._parse_peer_node(name, node):
                    peers[name] = peer
                else:
                    peers.pop(name, None)
            self._problems.report_or_clear_problem_with_details(
                _INVALID_ADDRESS, self._invalid_nodes
            )
            self._has_listed_nodes = True
            if peers != before:
                self.peers = before = dict(sorted(peers.items()))
                self._on_change()
            self._adopt_tunnel_mode_from_config_map()

    def _parse_peer_node(self, name: str, node: Node | None) -> PeerNode | None:
        """Parse a Node; None if it is fake (as in KWOK), invalid, or lacks IPs or pod CIDRs."""
        self._invalid_nodes.pop(f"node {name}", None)
        if node is None or is_simulated(node):
            return None
        try:
            peer = parse_peer_node(node)
        except ValueError as error:
            self._invalid_nodes[f"node {name}"] = f"no route, because {error}"
            return None
        return peer if peer.addresses and peer.pod_cidrs else None

    async def _watch_tunnel_mode_config_map(self) -> None:
        namespace, name = TUNNEL_CONFIG_MAP

        def raise_denial(error: DecubeError) -> None:
            if isinstance(error, Denied):
                raise error

        while True:
            query = field_query({"metadata.name": name})
            informer = Informer(self._api, CONFIG_MAPS, query, namespace=namespace)
            try:
                async for _ in informer.changes(raise_denial):
                    found = informer.objects.get(TUNNEL_CONFIG_MAP, {})
                    self._configured_mode = found.get("data", {}).get(TUNNEL_MODE_KEY, "")
                    self._adopt_tunnel_mode_from_config_map()
            except Denied:  # The server predates the setting.
                self._configured_mode = self._configured_mode or ""
                self._adopt_tunnel_mode_from_config_map()
                await self._clock.sleep(_OLD_SERVER_RETRY_S)

    def _adopt_tunnel_mode_from_config_map(self) -> None:
        """Adopt the inter-node tunnel mode, such as `wireguard`, from the cluster's ConfigMap.

        A missing or invalid value keeps the current mode, so that it cannot turn encryption off.
        """
        configured = self._configured_mode
        if configured is None or not self._has_listed_nodes:
            return
        published = (self._own_annotations or {}).get(TUNNEL_MODE_ANNOTATION)
        candidates = (configured, self.mode, published, "auto")
        mode = next(mode for text in candidates for mode in TUNNEL_MODES if mode == text)
        if configured in (mode, ""):
            self._problems.clear(_INVALID_MODE)
        else:
            self._problems.report(
                _INVALID_MODE,
                f'the ConfigMap {"/".join(TUNNEL_CONFIG_MAP)} has the tunnel "{configured[:40]}", '
                f"so {mode} stays in use: choose one of {', '.join(TUNNEL_MODES)}",
            )
        if mode != self.mode:
            self.mode = mode
            self._is_publication_due.set()
            self._on_change()

    async def _publish_own_tunnel_annotations(self) -> None:
        backoff = Backoff(_RETRIES, clock=self._clock)
        while True:
            await self._is_publication_due.wait()
            self._is_publication_due.clear()
            try:
                if patch := self._plan_own_tunnel_annotations():
                    await self._api.patch(
                        NODES, "", self._node, {"metadata": {"annotations": patch}}
                    )
            except DecubeError as error:
                message = f"other nodes do not learn this node's tunnel: {error.message}"
                self._problems.report(_NOT_PUBLISHED, message)
                self._is_publication_due.set()
            else:
                self._problems.clear(_NOT_PUBLISHED)
                backoff.reset()
            await backoff.pause()

    def _plan_own_tunnel_annotations(self) -> dict[str, str | None]:
        if self.mode is None or (current := self._own_annotations) is None:
            return {}
        desired: dict[str, str | None] = {TUNNEL_MODE_ANNOTATION: self.mode}
        if self.mode != "wireguard":
            desired[WIREGUARD_KEY_ANNOTATION] = None
        elif self._public_key:  # Until a restarted agent has read it, the published one stays.
            desired[WIREGUARD_KEY_ANNOTATION] = base64.b64encode(self._public_key).decode()
        return {name: value for name, value in desired.items() if current.get(name) != value}
