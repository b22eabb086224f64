"""Data types: the pod traffic that host firewalls must allow, and chains that may drop it."""

from __future__ import annotations

from typing import Literal, NamedTuple

from decube.kube.pod_tunnel import VXLAN_PORT

Hook = Literal["input", "forward", "output"]


class AllowedPodTraffic(NamedTuple):
    """The pod CIDRs, peer node IPs and tunnel port that host firewalls must allow."""

    cluster_cidrs: tuple[str, ...]
    peer_ips: tuple[str, ...] | None = None
    """The other nodes, which alone may use the tunnel. With None, existing rules for them stay."""
    tunnel_port: int = VXLAN_PORT


class DefaultDropChain(NamedTuple):
    """A chain of a firewall that drops whatever its rules do not accept."""

    firewall: str
    """Names it for users, such as "ufw"."""
    hook: Hook
    command: str
    """The shell command with which an administrator lets pod traffic pass."""
    is_managed: bool = True
    """Whether the agent can do that itself."""
