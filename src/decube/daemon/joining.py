"""Registers the executor and the server of a machine that joins with a token.

An executor's name belongs to the machine that has its token, so a join token cannot take it over.
There are two exceptions for an executor that is not connected: the same join token repeats an
interrupted join from the same host, and a token for servers replaces a dead machine.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import structlog
from msgspec.structs import replace

from decube.access.authentication.bearer_tokens.types import NOTE_LENGTH_MAX, TokenSpec
from decube.access.executor_labels import reserve_labels
from decube.access.users import EXECUTOR_PREFIX, EXECUTORS
from decube.config.parsers import read_host
from decube.daemon.retirement import (
    MachineRemover,
    bearer_tokens,
    list_tokens,
    read_executor_session,
)
from decube.installation.layout import RELEASE_KEYS_FILE
from decube.installation.release_keys import read_release_keys
from decube.kit.errors import (
    AlreadyExists,
    Conflict,
    Invalid,
    Unauthenticated,
    Unavailable,
    system_reason,
)
from decube.kit.net.addresses import Address, parse_address
from decube.kit.text import read_text
from decube.model.joining import JoinResponse, Server

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from decube.access.authentication.bearer_tokens.service import BearerTokens
    from decube.access.authentication.bearer_tokens.types import Token
    from decube.access.control import AccessControl
    from decube.model.joining import JoinRequest, Role
    from decube.model.servers import ServerInfo
    from decube.server_state import NodeState
    from decube.store.protocol import Store

_log = structlog.get_logger("decube.daemon")


class MachineRegistrar:
    """Admits machines one at a time. `running_servers` returns this one first."""

    def __init__(
        self,
        node: NodeState,
        store: Store,
        access: AccessControl,
        ca_pem: Callable[[], str],
        running_servers: Callable[[], Sequence[ServerInfo]],
    ) -> None:
        self._node = node
        self._store = store
        self._access = access
        self._ca_pem = ca_pem
        self._running_servers = running_servers
        self._lock = asyncio.Lock()
        self.remover = MachineRemover(node, store, access)

    def is_server_running(self, name: str) -> bool:
        """Return whether a server with this name has renewed its lease."""
        return any(server.name == name for server in self._running_servers())

    async def has_joined(self, machine: JoinRequest) -> bool:
        """Return whether a machine has a valid token of the executor with its name."""
        return await self._has_token(machine, {})

    async def reserve_labels(self, labels: Mapping[str, str]) -> None:
        """Keep executors from claiming labels that a join token grants. Raises `Invalid`."""
        await reserve_labels(self._store, labels)

    async def register(
        self,
        machine: JoinRequest,
        *,
        token_user: str,
        token_role: Role,
        labels: Mapping[str, str],
        dry_run: bool,
    ) -> JoinResponse:
        """Return what a machine needs for its role. All checks come before the first change.

        With `replaces`, which is for dry runs, that machine counts as retired.
        Raises `Invalid`, `AlreadyExists` for a name in use, and `Conflict` if waiting may free it.
        """
        _validate_host(machine.host)
        async with self._lock:
            response = await self._admit_server(machine, dry_run=True)
            needs_token = machine.role != "node" and not await self._has_token(machine, labels)
            stale = await self._stale_tokens(machine, token_user, token_role) if needs_token else ()
            if dry_run:
                return response
            response = await self._admit_server(machine, dry_run=False)
            token = machine.executor_token if machine.role != "node" else ""
            if needs_token:
                token = await self._replace_tokens(machine, token_user, labels, stale)
        _log.info(
            "a machine joins",
            role=machine.role,
            name=machine.name,
            host=machine.host,
            by=token_user,
        )
        return replace(response, executor_token=token)

    async def _admit_server(self, machine: JoinRequest, *, dry_run: bool) -> JoinResponse:
        """Return the response without the executor's token, and list the machine if a server."""
        if machine.role != "server":
            return self._addresses()
        if self._node.servers is None:
            raise Invalid(
                "servers can join only a cluster with store.backend auto, or with postgres and "
                "security.issue_certificates, and this one has " + self._node.settings.store.backend
            )
        configuration = self._read_configuration()
        server = Server(machine.name, machine.host)
        grant = await self._node.servers.admit(server, dry_run=dry_run, without=machine.replaces)
        return replace(self._addresses(), configuration=configuration, **grant._asdict())

    def _addresses(self) -> JoinResponse:
        """Return the CA and the servers' addresses. Servers that wait will serve later."""
        running = self._running_servers()
        if not running:
            raise Unavailable("the Kubernetes API is still starting")
        own, servers = running[0], self._node.servers
        # All listed servers have the same configuration, and so the same ports.
        listed = () if servers is None or len(servers.hosts) == 1 else servers.hosts
        addresses = [server.kubernetes_address for server in running]
        addresses += [_with_host(own.kubernetes_address, host) for host in listed]
        urls = [server.address for server in running if server.address]
        urls += [_with_host(own.address, host) for host in listed if own.address]
        return JoinResponse(
            ca=self._ca_pem(),
            kubernetes_addresses=tuple(dict.fromkeys(addresses)),
            rest_urls=tuple(dict.fromkeys(urls)),
            release_keys=self._read_release_keys(),
        )

    def _read_release_keys(self) -> tuple[str, ...]:
        file = self._node.configuration_file
        try:
            keys = read_release_keys(file.with_name(RELEASE_KEYS_FILE)) if file else ()
        except Invalid as error:
            raise Invalid(f"on the server: {error.message}") from error
        return tuple(key.text for key in keys)

    def _read_configuration(self) -> str:
        file = self._node.configuration_file
        try:
            return "" if file is None else read_text(file)
        except OSError as error:
            raise Unavailable(f"the server cannot read {file}: {system_reason(error)}") from error
        except ValueError as error:
            raise Unavailable(f"the server cannot read {file}: {error}") from error

    @property
    def _tokens(self) -> BearerTokens:
        return bearer_tokens(self._access)

    async def _has_token(self, machine: JoinRequest, labels: Mapping[str, str]) -> bool:
        """Return whether a machine keeps its executor's token. Raises if that lacks `labels`."""
        try:
            user = await self._tokens.fetch_user(machine.executor_token)
        except Unauthenticated:
            return False
        if user.name != EXECUTOR_PREFIX + machine.name or user.expires_at_s:
            return False
        if not labels.items() <= set(user.executor_labels):
            raise AlreadyExists(
                f'executor "{machine.name}" has a token without these labels: stop it, run '
                f"`decube access tokens revoke {user.credential}`, and join again"
            )
        return True

    async def _stale_tokens(
        self, machine: JoinRequest, token_user: str, token_role: Role
    ) -> Sequence[Token]:
        """Return the executor's earlier tokens, if the machine may replace them."""
        name, may_replace = machine.name, token_role == "server"  # noqa: S105 - a role
        if machine.replaces == name:
            return ()
        tokens = await list_tokens(self._access, [EXECUTOR_PREFIX + name])
        is_same_host = all(token.spec.note == _note(machine) for token in tokens)
        if await read_executor_session(self._store, name):
            if may_replace and tokens and is_same_host:
                raise Conflict(
                    f'executor "{name}" is still connected: only a dead one can be replaced'
                )
            raise AlreadyExists(f'executor "{name}" is connected: give this machine another name')
        is_repeated = is_same_host and all(token.spec.created_by == token_user for token in tokens)
        if not (may_replace or is_repeated):
            ids = " ".join(token.metadata.name for token in tokens)
            raise AlreadyExists(
                f'executor "{name}" exists: run `decube access tokens revoke {ids}` first, or '
                "give this machine another name"
            )
        return tokens

    async def _replace_tokens(
        self,
        machine: JoinRequest,
        token_user: str,
        labels: Mapping[str, str],
        stale: Sequence[Token],
    ) -> str:
        await self.reserve_labels(labels)  # They may have been released since.
        for token in stale:
            await self._tokens.revoke(token.metadata.name)
        spec = TokenSpec(
            user=EXECUTOR_PREFIX + machine.name,
            groups=(EXECUTORS,),
            note=_note(machine),
            created_by=token_user,
            executor_labels=dict(labels),
        )
        return (await self._tokens.create(spec)).text


def _with_host(address: str, host: str) -> str:
    """Replace the host in `HOST:PORT` or `SCHEME://HOST:PORT`."""
    scheme, separator, rest = address.rpartition("://")
    return f"{scheme}{separator}{Address(host, parse_address(rest).port)}"


def _note(machine: JoinRequest) -> str:
    return f"joined from {machine.host}"[:NOTE_LENGTH_MAX]


def _validate_host(host: str) -> None:
    try:
        is_valid = bool(host) and read_host(host) == host
    except ValueError as error:
        raise Invalid(f"host: {error}", field="host") from error
    if not is_valid:
        raise Invalid("host must be a name or an IP address without brackets", field="host")
