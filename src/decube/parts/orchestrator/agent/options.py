"""What an agent was started with."""

from __future__ import annotations

from pathlib import Path

import msgspec


class AgentOptions(msgspec.Struct, frozen=True, kw_only=True):
    """How an agent runs. If it `has_joined`, the certificate in `kubeconfig` is its own.

    `heartbeats` is a server with Mube's interface that wants to know this node. `reported`
    replaces fields of what that interface says about the node.
    """

    name: str
    address: str
    containerd: Path
    data: Path
    logs: Path
    cni: Path
    kubelet: Path
    static_pods: Path
    unsafe_sysctls: tuple[str, ...]
    kubeconfig: Path
    has_joined: bool
    health: tuple[str, int]
    heartbeats: str
    heartbeat_s: float
    reported: dict[str, str | int]
