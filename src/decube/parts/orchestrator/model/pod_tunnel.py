"""The ConfigMap and Node annotations that configure the pod network's VXLAN or WireGuard tunnel."""

from __future__ import annotations

from typing import Final, Literal

TunnelMode = Literal["auto", "vxlan", "wireguard"]
"""The values of the setting `orchestrator.pod_tunnel`."""
TUNNEL_MODES: Final[tuple[TunnelMode, ...]] = ("auto", "vxlan", "wireguard")

TUNNEL_CONFIG_MAP: Final = ("kube-system", "decube-pod-network")
"""The namespace and name of the ConfigMap in which the leader publishes the setting."""
TUNNEL_MODE_KEY: Final = "tunnel"

TUNNEL_MODE_ANNOTATION: Final = "decube.io/pod-tunnel"
"""The mode that a Node's agent uses. Agents that predate the setting have none."""
WIREGUARD_KEY_ANNOTATION: Final = "decube.io/wireguard-public-key"
"""A Node's public key in base64, while its agent uses WireGuard."""
