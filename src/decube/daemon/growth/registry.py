"""Keeps the list of servers and the cluster secret the same on all servers.

Each server needs both in files before it can open the store, and the store carries changes between
them. Its rows are encrypted with the peer secret, which no snapshot contains. So they reveal no
secret, and the rows of another cluster, after the restore of its snapshot, are ignored. A single
server writes none. A damaged row is written again from the files, of which the newest wins.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from decube.config.secret_file import SecretLines
from decube.daemon.growth.member import cluster_size, peer_url
from decube.installation.server_list import with_moved_server, write_server_state
from decube.keyring.row import secret_id
from decube.keyring.sources import (
    SECRET_FILE,
    confirm_recorded_secret,
    new_secret,
    read_secret_lines,
    write_secrets,
)
from decube.kit.crypto.encryption import Encryption, UnknownSecret, UnreadableValue
from decube.kit.errors import (
    AlreadyExists,
    Conflict,
    Exhausted,
    Invalid,
    Unavailable,
    system_reason,
)
from decube.kit.net.addresses import Address
from decube.kit.presence import path_exists
from decube.model.joining import MEMBERS_MIN, SERVERS_MAX, THIRD_NEEDED, Server, ServerList
from decube.server_state import ServerGrant
from decube.store.row_format import RAW
from decube.store.table import Table, TableRow

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from pathlib import Path

    from decube.installation.server_list import ServerState
    from decube.keyring.rotation import Rotation
    from decube.store.protocol import Store

_ENCRYPTED: Final = Table(b"/decube/servers/", RAW, "the list of servers")
_LIST: Final = _ENCRYPTED.row("list")
_SECRETS: Final = _ENCRYPTED.row("secrets")
_NEXT_SECRET: Final = _ENCRYPTED.row("next-peer-secret")


class ServerRegistry:
    """The list of servers. Methods that use the store raise `DecubeError`."""

    def __init__(self, directory: Path, state: ServerState) -> None:
        self.state = state
        self.store: Store | None = None
        """Set once it is open."""
        self.remove_server: Callable[[str, bool], Awaitable[object]] | None = None
        """Set by the stage. Its arguments are the name, and whether it is a dry run."""
        self._directory = directory
        self.must_restart = False
        """Whether the state has other peer secrets than the running etcd port."""
        self._encryption = Encryption(_peer_secrets(state), "decube.servers")

    @property
    def servers(self) -> tuple[Server, ...]:
        """The servers, as of the last synchronization."""
        return self.state.server_list.servers

    @property
    def hosts(self) -> tuple[str, ...]:
        """The hosts of all servers."""
        return tuple(server.host for server in self.servers)

    @property
    def names(self) -> tuple[str, ...]:
        """The names of all servers."""
        return tuple(server.name for server in self.servers)

    @property
    def peer_secret_id(self) -> str:
        """The id of the peer secret in use."""
        return secret_id(self.state.peer_secret)

    def has_peer_secrets_of(self, rotation: Rotation) -> bool:
        """Return whether this server runs with the peer secrets of a rotation's phase."""
        is_old, has_other = self.peer_secret_id == rotation.old, bool(self.state.other_peer_secret)
        by_phase = {
            "trust": has_other or not is_old,
            "issue": not is_old,
            "distrust": not has_other,
        }
        return not self.must_restart and by_phase.get(rotation.phase, True)

    async def use_peer_secrets_of(self, rotation: Rotation, *, is_first: bool) -> None:
        """Take the next step of a rotation. With a shared store, the server then restarts.

        Only the first server creates the new secret: with two, the servers would be split.
        """
        if self.must_restart:
            return
        current, other = self.state.peer_secret, self.state.other_peer_secret
        if not other:
            # The row of an earlier rotation is unreadable by now, and is replaced.
            other = await self._share_next_secret(new_secret() if is_first else "")
            self.save(other_peer_secret=other)
        elif self.peer_secret_id == rotation.old:
            self.save(peer_secret=other, other_peer_secret=current)
        else:
            self.save(other_peer_secret="")
        self._encryption.use(_peer_secrets(self.state))
        self.must_restart = self.state.backend != "embedded"

    async def republish_peer_secret_of(self, rotation: Rotation) -> None:
        """Write the new secret again if its row is damaged, while other servers may need it."""
        if rotation.phase == "trust" and self.peer_secret_id == rotation.old:
            await self._share_next_secret(self.state.other_peer_secret)

    async def _share_next_secret(self, own: str) -> str:
        """Return the stored one, or else store `own`. Without either, raise `Unavailable`."""

        def merge(stored: str | None) -> str:
            if not (stored or own):
                raise Unavailable(
                    f"{_NEXT_SECRET.key.decode()} is damaged: another server repairs it"
                )
            return stored or own

        return await self._update_encrypted(_NEXT_SECRET, str, merge)

    def save(self, **fields: object) -> None:
        """Change fields of the state in `servers.json`. Raises `Denied`."""
        if (changed := replace(self.state, **fields)) != self.state:
            write_server_state(self._directory, changed)
            self.state = changed

    async def admit(self, server: Server, *, dry_run: bool, without: str = "") -> ServerGrant:
        """List a server, unless it is listed. Raises `Invalid` and `AlreadyExists`.

        A dry run assumes that the server named `without` has been removed.
        """
        if self.state.other_peer_secret:
            raise Conflict("etcd's CA is being replaced: see `decube keyring status`")
        await self.synchronize()
        others = (listed for listed in self.servers if listed.name != without)
        servers = _add_server(self.state.server_list.with_servers(*others), server)
        waits_for = await self._reason_to_wait(server, servers)
        if dry_run:
            return ServerGrant(servers, waits_for)
        await self.synchronize(lambda current: _add_server(current, server))
        await self.share_secrets()
        secrets = self._read_secrets().confirmed
        grant = ServerGrant(self.state.server_list, waits_for, secrets, self.state.peer_secret)
        return grant._replace(backend="postgres") if self.state.uses_postgres else grant

    async def remove(self, name: str, *, dry_run: bool) -> bool:
        """Remove a server and its member; return whether it was listed. Raises `Conflict`."""
        await self.synchronize()
        if self.remove_server is None or all(server.name != name for server in self.servers):
            return False
        await self.remove_server(name, dry_run)
        return True

    async def _reason_to_wait(self, server: Server, listed: ServerList) -> str:
        if self.state.uses_postgres:
            return ""
        count = len(listed.servers)
        if self.state.backend == "embedded" and count < MEMBERS_MIN:
            return "" if server == self.state.own else THIRD_NEEDED
        if count > MEMBERS_MIN and listed.servers.index(server) >= await self._share_size(count):
            return "a fourth server is a spare: it serves once a fifth joins, or another is removed"
        return ""

    async def synchronize(
        self, change: Callable[[ServerList], ServerList] = lambda current: current
    ) -> None:
        """Bring the lists in the store and in the file to the newer one, with a change applied."""
        if len(change(self.state.server_list).servers) == 1 and len(self.servers) == 1:
            return

        def merge(stored: ServerList | None) -> ServerList:
            own = self.state.server_list
            newer = own if stored is None or stored.generation < own.generation else stored
            return change(with_moved_server(newer, self.state))

        merged = await self._update_encrypted(_LIST, ServerList, merge)
        if merged.generation >= self.state.server_list.generation:
            self.save(server_list=merged)
        if not self.state.uses_postgres:
            await self._share_size(None)
        self.save(previous_hosts=())

    async def _share_size(self, planned: int | None) -> int:
        """Tell the managers of etcd which machines may join, and return the cluster's size.

        With a `planned` number of servers, only return the size that the cluster would have.
        """
        from decube.daemon.growth.shared_settings import SHARED_SETTINGS  # noqa: PLC0415 - slow
        from decube.etcd_clusters.etcd_api.shared_keys import SharedSettings  # noqa: PLC0415

        def change(current: SharedSettings) -> SharedSettings:
            size = cluster_size(len(self.servers), current.size)
            return replace(current, size=size, peer_urls=tuple(map(peer_url, self.servers)))

        row, store = SHARED_SETTINGS, self._open_store
        if planned:
            return cluster_size(planned, (await row.get(store) or SharedSettings()).size)
        return (await row.update(store, change, default=SharedSettings())).size

    async def share_secrets(self) -> None:
        """Publish a cluster secret that is new in the file, or adopt one of another server.

        The keyring calls this before it reads the file. So a secret is in the store before the
        keyring is encrypted with it.
        """
        if len(self.servers) == 1:
            return
        file = self._directory / SECRET_FILE
        exists = await asyncio.to_thread(path_exists, file)
        listed = self._read_secrets(confirms_only_line=False) if exists else SecretLines()
        own = listed.confirmed

        def merge(stored: list[str] | None) -> list[str]:
            if not stored:
                return list(self._read_secrets().confirmed) if exists else []
            return list(dict.fromkeys((*(own if own and own[0] not in stored else ()), *stored)))

        with suppress(Exhausted):  # a server on a full store must start
            shared = await self._update_encrypted(_SECRETS, list[str], merge)
            if tuple(shared[:1]) != own[:1]:
                try:
                    write_secrets(file, listed.after(*shared))
                except OSError as error:
                    raise Invalid(f"cannot write {file}: {system_reason(error)}") from error

    def _read_secrets(self, *, confirms_only_line: bool = True) -> SecretLines:
        file = self._directory / SECRET_FILE
        listed = read_secret_lines(file, confirms_only_line=confirms_only_line)
        return confirm_recorded_secret(listed, self._directory)

    async def _update_encrypted[Value](
        self, row: TableRow[bytes], kind: type[Value], merge: Callable[[Value | None], Value]
    ) -> Value:
        """Replace the value of an encrypted row by the result of `merge`, and return that."""
        results: list[Value] = []

        def change(value: bytes) -> bytes:
            stored = None
            with suppress(UnknownSecret, UnreadableValue):
                content = self._encryption.decrypt(value.decode("latin-1"), "row", row.key)
                stored = msgspec.json.decode(content, type=kind)
            results.append(merged := merge(stored))
            if merged == stored:
                return value
            return self._encryption.encrypt(msgspec.json.encode(merged), "row", row.key).encode()

        await row.update(self._open_store, change, default=b"")
        return results[-1]

    @property
    def _open_store(self) -> Store:
        if self.store is None:
            raise Unavailable(
                "this server is not connected to the store",
                hint="run the command on a server that serves",
            )
        return self.store


def _peer_secrets(state: ServerState) -> tuple[str, ...]:
    return tuple(filter(None, (state.peer_secret, state.other_peer_secret)))


def _add_server(current: ServerList, server: Server) -> ServerList:
    """Return the list with a server in it. Raises `Invalid` and `AlreadyExists`."""
    if server in current.servers:
        return current
    for listed in (*current.servers, server):
        if Address(listed.host, 0).is_loopback:
            raise Invalid(
                f"other servers cannot reach {listed.name} at {listed.host}: give it another "
                "address, as node.advertise_host"
            )
        if listed is not server and (listed.name == server.name or listed.host == server.host):
            raise AlreadyExists(
                f'server "{listed.name}" exists at {listed.host}: give this machine another name '
                f"and address, or add --replace {listed.name} if that one is dead"
            )
    if len(current.servers) >= SERVERS_MAX:
        raise Invalid(
            f"the cluster has {SERVERS_MAX} servers already: join with --as node, or replace a "
            "dead server with --replace NAME"
        )
    return current.with_servers(*current.servers, server)
