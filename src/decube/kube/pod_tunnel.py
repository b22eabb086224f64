"""The ConfigMap and Node annotations that configure the pod network's VXLAN or WireGuard tunnel."""

from __future__ import annotations

from typing import Final, Literal

TunnelMode = Literal["auto", "vxlan", "wireguard"]
"""The values of the setting `orchestrator.pod_tunnel`."""
TUNNEL_MODES: Final[tuple[TunnelMode, ...]] = ("auto", "vxlan", "wireguard")
VXLAN_PORT: Final = 4789
WIREGUARD_PORT: Final = 51877
"""Not WireGuard's usual 51820, which a VPN on the same host is likely to have."""

TUNNEL_CONFIG_MAP: Final = ("kube-system", "decube-pod-network")
"""The namespace and name of the ConfigMap in which the leader publishes the setting."""
TUNNEL_MODE_KEY: Final = "tunnel"

TUNNEL_MODE_ANNOTATION: Final = "decube.io/pod-tunnel"
"""The mode that a Node's agent uses. Agents that predate the setting have none."""
WIREGUARD_KEY_ANNOTATION: Final = "decube.io/wireguard-public-key"
"""A Node's public key in base64, while its agent uses WireGuard."""
