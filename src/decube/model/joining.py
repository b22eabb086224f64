"""The messages with which a machine joins a cluster and is retired, and the list of servers."""

from __future__ import annotations

from typing import Final, Literal

import msgspec

Role = Literal["server", "node", "executor"]

TRUST_PATH: Final = "/decube/v1/authorities"
"""The public path of `TrustedCas` on the Kubernetes port."""
JOIN_ROUTE: Final = "/decube/v1/join/"
"""On the port of the Kubernetes API, followed by the role."""
RETIREMENTS_ROUTE: Final = "/decube/v1/retirements/"
"""On the same port, followed by the name of the machine to remove and lock out."""
SERVERS_MAX: Final = 5
MEMBERS_MIN: Final = 3
"""Fewer servers do not form an etcd cluster: two members are less available than one."""
THIRD_NEEDED: Final = (
    "a third server is needed: run the command of `decube nodes token create --as server` on "
    "another machine"
)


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
    replaces: str = ""
    """The name of a dead machine, which is retired first."""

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
    backend: Literal["cluster", "postgres"] = "cluster"
    """For a server: the store that it will use."""
    waits_for: str = ""
    """For a server: why it will not serve yet."""
    replaced: str = ""
    """The request's `replaces`."""
    lost: tuple[str, ...] = ()
    """The backups and images of which the replaced machine has the only copy."""

    def __repr__(self) -> str:
        return f"JoinResponse({', '.join(self.kubernetes_addresses)})"


class RetirementRequest(msgspec.Struct, frozen=True, rename="camel", forbid_unknown_fields=True):
    """`allows_unknown` also accepts a name that the cluster has no trace of.

    `allows_loss` copies nothing, and accepts that backups and images leave with the machine.
    """

    allows_unknown: bool = False
    allows_loss: bool = False


class OnlyCopies(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The backups and images that no other machine has, and whether they can still be read."""

    names: tuple[str, ...] = ()
    is_reachable: bool = False


class Retirement(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """What a machine was in the cluster before its retirement. A dry run finds the same."""

    name: str
    was_retired: bool = False
    """Whether a machine with this name was retired before."""
    is_server: bool = False
    remaining_servers: int = 0
    uses_postgres: bool = False
    """Whether it is a server whose store is a database, so that the others need no quorum."""
    is_node: bool = False
    is_ready: bool = False
    pods: int = 0
    is_executor: bool = False
    """Whether its executor is connected."""
    tokens: tuple[str, ...] = ()
    """The ids of the bearer tokens of its users."""
    join_tokens: tuple[str, ...] = ()
    """The ids of the join tokens that admit its name."""
    only_copies: OnlyCopies = OnlyCopies()

    @property
    def is_known(self) -> bool:
        """Whether the cluster has a trace of the machine."""
        roles = (self.is_server, self.is_node, self.is_executor)
        return self.was_retired or any(roles) or bool(self.pods or self.tokens)


class TrustedCas(msgspec.Struct, frozen=True, kw_only=True):
    """The CAs that clients must trust, in PEM, and the name of the one that issues to clients.

    `fingerprints` are those of all CAs that the cluster has or had, `replaced` the latter.
    """

    bundle: str
    client_issuer: str
    fingerprints: tuple[str, ...]
    replaced: tuple[str, ...]
