"""The messages with which a machine joins a cluster, and the list of a cluster's servers."""

from __future__ import annotations

from typing import Final, Literal

import msgspec

Role = Literal["server", "node", "executor"]

JOIN_ROUTE: Final = "/decube/v1/join/"
"""On the port of the Kubernetes API, followed by the role."""
SERVERS_MAX: Final = 5
MEMBERS_MIN: Final = 3
"""Fewer servers do not form an etcd cluster: two members are less available than one."""


class Server(msgspec.Struct, frozen=True):
    """A server's name, and the host by which the other machines reach it."""

    name: str
    host: str


class ServerList(msgspec.Struct, frozen=True):
    """The servers of a cluster, in the order in which they joined.

    Each change increments `generation`. Of two copies the higher one is valid, so that a restore
    of the store does not undo a change.
    """

    servers: tuple[Server, ...] = ()
    generation: int = 0

    def with_servers(self, *servers: Server) -> ServerList:
        """Return the next generation of the list, or this one if the servers are the same."""
        return self if servers == self.servers else ServerList(servers, self.generation + 1)


class JoinRequest(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """A machine that wants to join. A server is also a node and an executor.

    A machine that repeats its join passes what it has, so that it is not taken for another one with
    the same name: its `executor_token`, and `is_node` if it has the certificate of its node.
    """

    role: Role
    name: str
    host: str
    executor_token: str = ""
    is_node: bool = False

    def __repr__(self) -> str:
        return f"JoinRequest({self.role}, {self.name}, {self.host})"


class JoinResponse(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """What a machine needs for its role. A dry run has no token and no secrets."""

    ca: str
    """The certificate of the cluster's CA, in PEM."""
    kubernetes_addresses: tuple[str, ...]
    """`host:port` of each server, the responding one first."""
    rest_urls: tuple[str, ...]
    release_keys: tuple[str, ...] = ()
    """The public keys with which the responding server's machine verifies upgrades."""
    executor_token: str = ""
    configuration: str = ""
    """For a server: the text of the responding server's configuration file, if it has one."""
    cluster_secrets: tuple[str, ...] = ()
    peer_secret: str = ""
    server_list: ServerList = ServerList()
    waits_for: str = ""
    """For a server: why it will not serve yet."""

    def __repr__(self) -> str:
        return f"JoinResponse({', '.join(self.kubernetes_addresses)})"
