"""This server's role in replication, and a store that forwards writes to the current primary.

The Rust core replicates by itself. This module checks its state several times a second and after
each command of the operator, so that the store forwards to the right server.
"""

from __future__ import annotations

import asyncio
import hmac
from contextlib import AbstractAsyncContextManager, nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

import msgspec
import structlog

from decube.access.server_secrets import ServerSecrets
from decube.access.state import server_metadata
from decube.config.listeners import listener_tls_settings
from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import Conflict, NotLeader
from decube.kit.tasks import delay_cancellation
from decube.store.embedded.replication import PeerTls, Replication, ReplicationOptions
from decube.store.forwarding import EMPTY_STORE_REVISION, NO_PRIMARY_HINT, ForwardingStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterable, Callable, Sequence

    from decube.api.replication.service import SentRevision
    from decube.config.settings import Settings
    from decube.kit.net.addresses import Address
    from decube.model.replication import ReplicationState
    from decube.store.dumps import DumpPiece
    from decube.store.embedded import EmbeddedStore
    from decube.store.remote import RemoteStore
    from decube.store.types import Revision

_log = structlog.get_logger("decube.replication")

HTTPS = "https://"
POLL_INTERVAL_S = 0.2
# The etcd port waits as long for a primary to be found.
PRIMARY_WAIT_S_MAX = 3.0
_PROMOTION_S_MAX = 3600.0


class ServerAddresses(Protocol):
    """The advertised addresses of this server. Each is empty until its listener is open."""

    rest_address: str
    grpc_address: str
    etcd_address: str


class Membership:
    """Implements `Replicator` on the Rust core, and keeps `store` forwarding to the primary."""

    def __init__(
        self, core: Replication, own: EmbeddedStore, settings: Settings, addresses: ServerAddresses
    ) -> None:
        self._core = core
        self._own = own
        self._addresses = addresses
        self._clock: Clock = SystemClock()
        self._token = settings.replication.token
        self._last_leader = ""
        self.promoting: Callable[[], AbstractAsyncContextManager[None]] = nullcontext
        """A context around each promotion, which can reject it."""
        self.recovering: Callable[[], AbstractAsyncContextManager[None]] = nullcontext
        """A context around a promotion that may lose writes."""
        self._promotion = asyncio.Lock()
        self.store = ForwardingStore(
            own,
            lambda address: _store_of_primary(address, settings, own),
            self.find_primary,
            self.check_copy,
        )

    @property
    def is_leader(self) -> bool:
        """Whether this server is the primary."""
        return self.current_state().role == "primary"

    @property
    def leader_address(self) -> str:
        """The REST address of the current or last known primary; "" if there was none."""
        return self._addresses.rest_address if self.is_leader else self._last_leader

    def state(self) -> ReplicationState:
        """Return the current state; see `Replicator.state`."""
        return msgspec.structs.replace(self.current_state(), tails=self._core.tails())

    def current_state(self) -> ReplicationState:
        """Return the state without `tails`, which requires reading a directory."""
        state = self._core.state()
        if state.primary is not None and state.primary.rest_address:
            self._last_leader = state.primary.rest_address
        return state

    async def resolve_role(self) -> None:
        """Ask the peers whether this server was replaced, before it accepts a write."""
        await self._core.step_down_if_replaced()
        await self.follow_role()

    async def promote(self, *, force: bool = False) -> None:
        """Become the primary; see `Replicator.promote`."""
        # The core's thread cannot be cancelled, so the steps after it have to run too.
        await delay_cancellation(self._promote(force=force), _PROMOTION_S_MAX)

    async def _promote(self, *, force: bool) -> None:
        missing = self.current_state().missing
        async with self._promotion, self.promoting(), self._recovery():
            await self._core.promote(force=force)
            # The last primary may have had an older version, whose clients could write them.
            await ServerSecrets.of(self._own).renew()
            await self.follow_role()
        _log.warning("this server is the primary now", **self._log_fields(), lacked=missing or None)

    def _recovery(self) -> AbstractAsyncContextManager[None]:
        return self.recovering() if _may_lose_writes(self.current_state()) else nullcontext()

    async def demote(self) -> None:
        """Become a standby; see `Replicator.demote`."""
        await self._core.demote()
        _log.warning("this server is a standby now", **self._log_fields())
        await self.follow_role()

    def _log_fields(self) -> dict[str, int]:
        state = self._core.state()
        return {"term": state.term, "revision": state.revision}

    async def apply(self, revisions: Sequence[SentRevision]) -> int:
        """Apply revisions of the primary; see `Replicator.apply`."""
        return await self._core.copy_revisions(
            [
                (sent.revision, [(write.key, write.value, write.lease) for write in sent.writes])
                for sent in revisions
            ]
        )

    def is_peer_token(self, token: str) -> bool:
        """Return whether a token is `replication.token`."""
        return bool(self._token) and hmac.compare_digest(token.encode(), self._token.encode())

    async def restore(self, pieces: AsyncIterable[DumpPiece]) -> Revision:
        """Restore a dump in place; see `EmbeddedStore.restore`. Raises also `NotLeader`."""
        # The role may have changed since the request was checked.
        self.check_restores()
        return await self._own.restore(pieces)

    def check_copy(self) -> None:
        """Raise `Conflict` on a standby that has never received the primary's data."""
        state = self.current_state()
        if state.missing and state.revision <= EMPTY_STORE_REVISION:
            raise Conflict(
                f"there is no data to save: {state.missing}",
                hint="create the snapshot on a server that has a copy",
            )

    def check_restores(self) -> None:
        """Raise `NotLeader` on a standby: snapshots are restored on the primary."""
        if self.is_leader:
            return
        has_primary = self.current_state().primary is not None
        raise NotLeader(
            "this server is a standby: restore the snapshot on the primary",
            leader=self._last_leader or None,
            **({} if has_primary else {"hint": NO_PRIMARY_HINT}),
        )

    async def follow_role(self) -> bool:
        """Point the store's forwarding at the current primary.

        Returns whether the primary is known. On the primary there is nothing to forward.
        """
        state = self.current_state()
        if state.role == "primary":
            await self.store.lead()
            return True
        primary_address = state.primary.etcd_address if state.primary else ""
        await self.store.follow(primary_address, self._last_leader)
        return state.primary is not None

    async def find_primary(self) -> None:
        """Make the store forward to the primary, and wait a moment if none is connected."""
        waited_s = 0.0
        while not await self.follow_role() and waited_s < PRIMARY_WAIT_S_MAX:
            await self._clock.sleep(POLL_INTERVAL_S)
            waited_s += POLL_INTERVAL_S

    def connect(self) -> None:
        """Start replicating, and send the addresses of the open ports to the peers."""
        self._core.announce(
            rest=self._addresses.rest_address,
            grpc=self._addresses.grpc_address,
            # Peers need host and port.
            etcd=self._addresses.etcd_address.removeprefix(HTTPS),
        )

    async def run(self) -> None:
        """Keep the store's forwarding in line with the role, until cancelled."""
        self.connect()
        while True:
            await self.follow_role()
            await self._clock.sleep(POLL_INTERVAL_S)


def _may_lose_writes(state: ReplicationState) -> bool:
    """Return whether a promotion of this server can lose writes.

    Only a planned change cannot: every peer is known as a standby, and none is ahead.
    """
    if state.role != "standby":
        return False  # the promotion is rejected
    is_planned = any(peer.connected for peer in state.peers) and all(
        peer.role == "standby" and peer.revision <= state.revision for peer in state.peers
    )
    return not is_planned


def replication_options(settings: Settings, listen: Address) -> ReplicationOptions:
    """Translate the settings for the core."""
    config, tls = settings.replication, listener_tls_settings(settings, "peer")
    return ReplicationOptions(
        role="primary" if config.role == "primary" else "standby",
        node_id=settings.node.id,
        listen_address=str(listen),
        peer_addresses=tuple(str(address) for address in settings.node.peer_addresses),
        etcd_scheme="" if listener_tls_settings(settings, "etcd") is None else HTTPS,
        token=config.token,
        tls=None
        if tls is None
        else PeerTls(
            cert_file=tls.certificate.path,
            key_file=tls.private_key.path,
            ca_file=tls.ca.path if tls.ca else None,
            client_auth=tls.client_auth,
            reload_interval_s=settings.security.reload_interval.seconds,
        ),
        peer_timeout_s=config.peer_timeout.seconds,
        retry_interval_s=config.retry_interval.seconds,
        retries_max=config.max_retries,
    )


def _store_of_primary(address: str, settings: Settings, local_store: EmbeddedStore) -> RemoteStore:
    from decube.store.remote import RemoteOptions, RemoteStore, TlsOptions  # noqa: PLC0415

    listener_tls = listener_tls_settings(settings, "etcd")
    tls = None
    if listener_tls is not None:
        # All servers have certificates of one CA, and present them to each other.
        ca_file = settings.security.listeners.etcd.ca_file or settings.security.ca_file
        tls = TlsOptions(
            ca_file=Path(ca_file) if ca_file else None,
            cert_file=listener_tls.certificate.path,
            key_file=listener_tls.private_key.path,
        )
    return RemoteStore(
        RemoteOptions(
            endpoints=(address,),
            tls=tls,
            identify=lambda: server_metadata(local_store, local_store.peer_auth_token()),
            request_timeout_s=settings.store.request_timeout.seconds,
        )
    )
