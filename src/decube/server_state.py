"""The mutable state of this server: addresses, leadership and health. The APIs report it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal, NamedTuple, Protocol

from decube.config.clusters import runs_etcd_member
from decube.config.local_files import describe_local_files, has_default_backups, has_other_servers
from decube.config.replication import describe_unused_peers, unused_peers
from decube.kit.net.addresses import Address
from decube.kit.net.local_addresses import default_route_host
from decube.kit.version import product_version
from decube.model.replication import NOT_REPLICATED, ReplicationState
from decube.serving.node_info import NodeInfo

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from pathlib import Path

    from decube.config.listeners import ListenerName
    from decube.config.settings import Settings
    from decube.etcd_clusters.cluster_metrics import ClusterMetrics
    from decube.etcd_clusters.service import ClusterService
    from decube.keyring.rotation import Rotation
    from decube.model.joining import Server, ServerList
    from decube.peer_files.client import PeerFileClient
    from decube.snapshots.cluster_location import ClusterLocation
    from decube.snapshots.ownership import Ownership


class LeadershipSource(Protocol):
    """Reports which server is the leader."""

    @property
    def is_leader(self) -> bool:
        """Whether this server is the leader now."""
        ...

    @property
    def leader_address(self) -> str:
        """The leader's REST address, "" without a leader."""
        ...


class SoleLeader:
    """The leadership of an embedded store without replication: always this server."""

    is_leader = True

    def __init__(self, node: NodeState) -> None:
        self._node = node

    @property
    def leader_address(self) -> str:
        """This server's REST address."""
        return self._node.rest_address


class NoLeaderYet:
    """The leadership of a shared store before this server joins the election."""

    is_leader = False
    leader_address = ""


class ReplicationSource(Protocol):
    """Reports the server's replication state."""

    def current_state(self) -> ReplicationState:
        """Return the current state without reading files."""
        ...


class HealthSource(Protocol):
    """Reports the health of the server's store."""

    def stopped(self) -> str:
        """Return why the store accepts no writes, or "" if it does."""
        ...

    def alarm(self) -> str:
        """Return the name of the store's active alarm, such as `NOSPACE`, or ""."""
        ...


class ServerGrant(NamedTuple):
    """The fields of a `JoinResponse` that only a server gets."""

    server_list: ServerList
    waits_for: str
    cluster_secrets: tuple[str, ...] = ()
    peer_secret: str = ""
    backend: Literal["cluster", "postgres"] = "cluster"


class ServerAdmission(Protocol):
    """The list of servers of the backend `auto`, or of an installation on PostgreSQL."""

    @property
    def hosts(self) -> tuple[str, ...]:
        """The hosts of all servers."""
        ...

    @property
    def names(self) -> tuple[str, ...]:
        """The names of all servers."""
        ...

    @property
    def peer_secret_id(self) -> str:
        """The id of the secret from which etcd's CA derives."""
        ...

    def has_peer_secrets_of(self, rotation: Rotation) -> bool:
        """Return whether this server runs with the peer secrets of a rotation's phase."""
        ...

    async def republish_peer_secret_of(self, rotation: Rotation) -> None:
        """Write the new secret again if its row is damaged. Raises `DecubeError`."""
        ...

    async def use_peer_secrets_of(self, rotation: Rotation, *, is_first: bool) -> None:
        """Take the next step of a rotation, which may restart the server."""
        ...

    async def admit(self, server: Server, *, dry_run: bool, without: str = "") -> ServerGrant:
        """List a server, unless it is listed. Raises `Invalid` and `AlreadyExists`.

        A dry run assumes that the server named `without` has been removed.
        """
        ...

    async def remove(self, name: str, *, dry_run: bool) -> bool:
        """Remove a server and its member; return whether it was listed. Raises `Conflict`."""
        ...


class NodeState:
    """The server's addresses, role and health. Components fill in its fields as they start."""

    def __init__(self, settings: Settings, configuration_file: Path | None = None) -> None:
        self.settings = settings
        self.configuration_file = configuration_file
        self.servers: ServerAdmission | None = None
        optional_apis = {"jobs": settings.jobs.enabled, "kubernetes": settings.orchestrator.enabled}
        self._apis = tuple(name for name, is_on in optional_apis.items() if is_on)
        parts = {"jobs": settings.jobs.enabled, "orchestrator": settings.orchestrator.enabled}
        # The enabled parts whose background work only the leader runs, named as in the settings.
        self.optional_parts = tuple(name for name, is_on in parts.items() if is_on)
        self._warnings = _describe_warnings(settings, settings.snapshot.location, has_copies=False)
        # Where snapshots and backups go. Both are set before the parts are created.
        self.location: ClusterLocation
        self.ownership: Ownership
        # Called when a backup of an application has ended.
        self.on_backup: Callable[[], None] = lambda: None
        is_shared = settings.store.backend != "embedded"
        self.leadership: LeadershipSource = NoLeaderYet() if is_shared else SoleLeader(self)
        self.replication: ReplicationSource | None = None
        # None on the backend `etcd` without the orchestrator: its endpoints report their health.
        self.health: HealthSource | None = None
        # Why the store's files could not be maintained lately. It still works, and is healthy.
        self.storage_problem = ""
        # Each returns what is wrong with a part that continues to work, or "".
        self.part_problems: list[Callable[[], str]] = []
        # The etcd cluster of the backend `cluster`.
        self.cluster: ClusterService | None = None
        self.cluster_metrics: ClusterMetrics | None = None
        # Returns why the cluster secret does not match the store, or "".
        self.keyring_problem: Callable[[], str] = str
        # Returns why the first line of the file with the cluster secret is not used, or "".
        self.secret_warning: Callable[[], str] = str
        # Returns that the package was replaced on disk, or "". The server stays healthy, because a
        # load balancer would otherwise drop all servers whose package is installed at once.
        self.package_problem: Callable[[], str] = str
        # The files with which the owner's commands reach the etcd port, if the server issues them.
        self.etcd_client_files: tuple[Path, ...] = ()
        # Returns the directories of the other servers, with their job logs and snapshots.
        self.peer_directories: Callable[[], Sequence[PeerFileClient]] = tuple
        self.peer_address = ""
        self.rest_address = ""
        self.grpc_address = ""
        # With the backend `etcd`, its endpoints.
        self.etcd_address = ",".join(settings.store.endpoints)

    def has_default_backups(self) -> bool:
        """Return whether data is backed up and copied unasked: `orchestrator.default_backups`."""
        return has_default_backups(self.settings, is_joinable=self.servers is not None)

    def use_location(self, location: ClusterLocation) -> None:
        """Set `location`, and let the warnings follow it."""

        def update_warnings() -> None:
            has_copies = self.has_default_backups()
            self._warnings = _describe_warnings(self.settings, location.url, has_copies=has_copies)

        self.location = location
        location.on_change(update_warnings)
        update_warnings()

    def advertise(self, name: ListenerName, bound: Address) -> str:
        """Return the advertised address of a listener, with https:// if it has TLS."""
        settings = self.settings
        mapped = {
            "etcd": settings.node.advertise_address,
            "rest": settings.api.rest.advertise_address,
            "grpc": settings.api.grpc.advertise_address,
            "peer": settings.replication.advertise_address,
        }.get(name)
        address = mapped or str(advertised_address(bound, settings.node.advertise_host))
        return f"https://{address}" if settings.security.has_tls else address

    def node_info(self) -> NodeInfo:
        """Return the server's identity, addresses and role."""
        state = self.replication.current_state() if self.replication is not None else NOT_REPLICATED
        # The leader's lease outlasts the quorum by some seconds, in which it cannot write.
        lacks_quorum = runs_etcd_member(self.settings) and self.health and self.health.stopped()
        leadership = NoLeaderYet() if lacks_quorum else self.leadership
        return NodeInfo(
            node_id=self.settings.node.id,
            version=product_version(),
            is_leader=leadership.is_leader,
            leader_addr=leadership.leader_address,
            address=self.rest_address,
            etcd_address=self.etcd_address,
            grpc_address=self.grpc_address,
            peer_address=self.peer_address,
            role=state.role,
            term=state.term,
            lag_seconds=state.lag_seconds,
            has_copy=state.has_copy,
            conflict=state.conflict,
            apis=self._apis,
            engine=self.settings.store.engine if self.settings.store.backend == "embedded" else "",
            warnings=(*self._warnings, *filter(None, [self.package_problem()])),
        )

    def stopped(self) -> str:
        """Return the reason why the store accepts no writes or cannot be decrypted, or ""."""
        return (self.health.stopped() if self.health is not None else "") or self.keyring_problem()

    def alarm(self) -> str:
        """Return the name of the store's active alarm, such as `NOSPACE`, or ""."""
        return self.health.alarm() if self.health is not None else ""

    def report_storage_problem(self, problem: str) -> None:
        """Set `storage_problem`."""
        self.storage_problem = problem

    def degraded(self) -> str:
        """Describe problems that need an administrator while the server still works, or ""."""
        return "; ".join(filter(None, (problem() for problem in self.part_problems)))


def with_scheme(address: str) -> str:
    """Prefix an address with `http://`, unless it has a scheme."""
    return address if "://" in address else f"http://{address}"


def advertised_address(bound: Address, advertise_host: str) -> Address:
    """Return the address at which other machines reach a bound address."""
    if advertise_host:
        return Address(advertise_host, bound.port)
    return Address(default_route_host(), bound.port) if bound.is_any else bound


def _describe_warnings(settings: Settings, location: str, *, has_copies: bool) -> tuple[str, ...]:
    local_files = describe_local_files(settings, location, has_copies=has_copies)
    local_files = local_files if has_other_servers(settings) else []
    alone = [describe_unused_peers(peers)] if (peers := unused_peers(settings)) else []
    return tuple(f"{text}; {remedy}" for text, remedy in (*local_files, *alone))
