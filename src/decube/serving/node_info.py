"""The identity, addresses, role and health of this server, as its APIs report them."""

from __future__ import annotations

from typing import Final, Literal, Protocol

import msgspec

ALARMS: Final = ("NOSPACE",)
"""The alarms, by etcd's names."""


class NodeInfo(msgspec.Struct, frozen=True, kw_only=True):
    """The response of `GET /node/info`.

    Addresses are `host:port`, with `https://` for listeners with TLS, or "" for closed ones. `role`
    is the server's role in replication. Without one, `term` and `lag_seconds` are 0. A primary has
    no lag. `has_copy` is false for a standby whose promotion would lose data. `conflict` explains
    why this server and another primary reject each other. `apis` has the optional APIs of the
    server: `jobs` and `kubernetes`. `engine` is that of an embedded store, else "".
    `warnings` say what is lost with one of several servers, that they share no data, or that the
    server must restart because its package was replaced.
    """

    node_id: str
    version: str
    is_leader: bool
    leader_addr: str
    address: str
    etcd_address: str = ""
    grpc_address: str = ""
    peer_address: str = ""
    role: Literal["none", "primary", "standby"] = "none"
    term: int = 0
    lag_seconds: float = 0.0
    has_copy: bool = True
    conflict: str = ""
    apis: tuple[str, ...] = ()
    engine: str = ""
    warnings: tuple[str, ...] = ()


class NodeInfoSource(Protocol):
    """Provides the server's current state. The APIs query it for each request."""

    def node_info(self) -> NodeInfo:
        """Return the server's identity, addresses and role. Never blocks."""
        ...

    def stopped(self) -> str:
        """Return why the store accepts no writes until a restart, or ""."""
        ...

    def alarm(self) -> str:
        """Return the name of the raised alarm, like `NOSPACE`, or ""."""
        ...

    def degraded(self) -> str:
        """Describe a problem that needs an administrator while the server still works, or ""."""
        ...
