"""The file `servers.json` in the data directory of a server with `store.backend: auto`.

It says who this server is, which servers the cluster has, and which store this one uses. Replacing
it with the backend `cluster` is the moment at which the first server's data moves to etcd. A
joining server has that backend from the beginning, so it never opens an embedded store.

Installed servers on PostgreSQL have the file too, with the backend `postgres`.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Final, Literal

import msgspec
from msgspec.structs import replace

from decube.config.secret_file import SecretLines
from decube.keyring.sources import SECRET_FILE, new_secret, read_secret_lines, write_secrets
from decube.kit.errors import Conflict, Corrupt, Denied, system_reason
from decube.kit.files import replace_file, sync_directory
from decube.kit.presence import path_exists
from decube.model.joining import Server, ServerList

if TYPE_CHECKING:
    from pathlib import Path

    from decube.config.settings import Settings
    from decube.model.joining import JoinRequest, JoinResponse

SERVER_STATE_FILE: Final = "servers.json"
EMBEDDED_DIRECTORY: Final = "etcd"
_MEMBER_DIRECTORY: Final = "cluster/member"


class ServerState(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The content of `servers.json`. The field names are the file format."""

    own: Server
    backend: Literal["embedded", "cluster", "postgres"]
    peer_secret: str
    """Protects the traffic between the servers, and identifies their cluster."""
    server_list: ServerList
    failed_conversions: int = 0
    conversion_error: str = ""
    previous_hosts: tuple[str, ...] = ()
    """The hosts by which the other servers may still know this one, after its address changed."""
    other_peer_secret: str = ""
    """Also accepted while the peer secret is replaced: first the new one, then the old one."""
    founder: str = ""
    """On PostgreSQL, the id of the installation's first peer secret, once it has started."""

    @property
    def uses_postgres(self) -> bool:
        """Whether the data is in PostgreSQL. During a move, the settings say so earlier."""
        return self.backend == "postgres"

    def __repr__(self) -> str:
        return f"ServerState({self.own}, {self.backend}, {self.server_list})"


def read_server_state(directory: Path) -> ServerState | None:
    """Return the state in a data directory, None without one. Raises `Denied` and `Corrupt`."""
    file = directory / SERVER_STATE_FILE
    try:
        return msgspec.json.decode(file.read_bytes(), type=ServerState)
    except FileNotFoundError, NotADirectoryError:
        return None
    except OSError as error:
        raise Denied(f"cannot read {file}: {system_reason(error)}") from error
    except msgspec.DecodeError as error:
        raise Corrupt(
            f"{file} is damaged: {error}",
            hint="delete it; then repeat `decube join`, unless this is the only server",
        ) from error


def write_server_state(directory: Path, state: ServerState) -> None:
    """Replace the state durably. Raises `Denied`."""
    file = directory / SERVER_STATE_FILE
    try:
        content = msgspec.json.format(msgspec.json.encode(state)) + b"\n"
        replace_file(file, content, owner=_owner_of_new_files(directory))
        sync_directory(directory)
    except OSError as error:
        raise Denied(f"cannot write {file}: {system_reason(error)}") from error


def effective_backend(settings: Settings, directory: Path) -> str:
    """Return `store.backend`, with `auto` resolved. Raises `Denied` and `Corrupt`."""
    if settings.store.backend != "auto":
        return settings.store.backend
    state = read_server_state(directory)
    return "embedded" if state is None else state.backend


def has_member_data(directory: Path) -> bool:
    """Return whether a data directory has the data of an etcd member."""
    return path_exists(directory / _MEMBER_DIRECTORY)


def has_server_list(directory: Path, servers: ServerList) -> bool:
    """Return whether a server knows this generation of the list. Raises `Denied` and `Corrupt`."""
    state = read_server_state(directory)
    return state is not None and state.server_list == servers


def prepare_first_server(
    directory: Path, name: str, host: str, *, uses_postgres: bool = False
) -> ServerState:
    """Make an existing data directory that of a cluster's first server. Repeatable.

    A server keeps its name and host once others have joined it. Raises `Conflict` if the directory
    belongs to an etcd member, `Denied` and `Corrupt`.
    """
    state, own = read_server_state(directory), Server(name, host)
    if state is not None and (state.own == own or len(state.server_list.servers) > 1):
        return state
    if has_member_data(directory) and not (state and state.uses_postgres):
        raise Conflict(
            f"{directory} has the data of an etcd member, but no {SERVER_STATE_FILE}",
            hint="repeat `decube join`, or set store.backend to cluster if it ran with that",
        )
    if state is None:
        # An embedded store counts until its data has arrived in the database.
        is_new = uses_postgres and not path_exists(directory / EMBEDDED_DIRECTORY)
        state = ServerState(
            own=own,
            backend="postgres" if is_new else "embedded",
            peer_secret=new_secret(),
            server_list=ServerList((own,)),
        )
    state = replace(state, own=own, server_list=state.server_list.with_servers(own))
    write_server_state(directory, state)
    return state


def move_server(directory: Path, host: str) -> None:
    """Give one of several servers another host. It tells the others when it has restarted.

    The list keeps its generation, so that it undoes no change that this server has missed.
    Raises `Denied` and `Corrupt`.
    """
    if (state := read_server_state(directory)) is None or state.own.host == host:
        return
    previous = tuple({state.own.host, *state.previous_hosts} - {host})
    state = replace(state, own=Server(state.own.name, host), previous_hosts=previous)
    servers = with_moved_server(state.server_list, state).servers
    write_server_state(
        directory, replace(state, server_list=replace(state.server_list, servers=servers))
    )


def with_moved_server(listed: ServerList, state: ServerState) -> ServerList:
    """Return a list with this server's new host, if it has this server at a previous one."""
    previous = {Server(state.own.name, host) for host in state.previous_hosts}
    return listed.with_servers(
        *(state.own if server in previous else server for server in listed.servers)
    )


def prepare_joining_server(directory: Path, request: JoinRequest, response: JoinResponse) -> None:
    """Make an existing data directory that of a server that has joined. Repeatable.

    Raises `Conflict` if it has the data of another cluster, `Denied` and `Corrupt`.
    """
    state = read_server_state(directory)
    is_repeated = state is not None and state.peer_secret == response.peer_secret
    has_embedded_data = path_exists(directory / EMBEDDED_DIRECTORY)
    is_member = state is not None and has_member_data(directory)
    if not is_repeated and (has_embedded_data or is_member):
        raise Conflict(
            f"{directory} has the data of another cluster",
            hint="move the directory away, and join again",
        )
    joined = ServerState(
        own=Server(request.name, request.host),
        backend=state.backend if state is not None and is_repeated else response.backend,
        peer_secret=response.peer_secret,
        server_list=response.server_list,
    )
    write_server_state(directory, joined)
    file = directory / SECRET_FILE
    try:
        kept = read_secret_lines(file) if path_exists(file) else SecretLines()
        write_secrets(
            file, kept.after(*response.cluster_secrets), owner=_owner_of_new_files(directory)
        )
    except OSError as error:
        raise Denied(f"cannot write {file}: {system_reason(error)}") from error


def _owner_of_new_files(directory: Path) -> tuple[int, int] | None:
    """Root prepares the directory, and an unprivileged server uses it."""
    status = directory.stat()
    return (status.st_uid, status.st_gid) if os.geteuid() == 0 else None
