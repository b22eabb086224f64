"""Changes the address of a server, and lets the other machines follow it.

For one of several servers, `decube install --host` only changes `servers.json`. At its restart, the
server issues its certificates for the new host, and its etcd member dials the others and updates
its peer URL. Then the server updates the list of servers in the store. All that needs a quorum at
the addresses that it knows.
"""

from __future__ import annotations

import asyncio
import socket
from functools import partial
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from decube.client.join import fetch_unverified_ca, parse_server_address
from decube.client.servers import ca_fingerprint
from decube.config.clusters import PEER_PORT
from decube.installation.checks import Finding
from decube.installation.server_list import has_member_data, move_server, read_server_state
from decube.installation.steps import Step
from decube.kit.errors import Denied
from decube.kit.net.addresses import Address

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

    from decube.installation.layout import Layout
    from decube.installation.server_list import ServerState

_CONNECT_S_MAX: Final = 3.0


def check_move(layout: Layout, state: ServerState, host: str) -> Iterator[Finding]:
    """Yield what keeps a server from telling the others its new host."""
    name = state.own.name
    others = [server for server in state.server_list.servers if server.name != name]
    if Address(host, 0).is_loopback:
        yield Finding(f"the other servers cannot reach {host}", "give another --host")
    for server in others:
        if server.host == host:
            yield Finding(f"{server.name} has the address {host}", "give another --host")
    if state.backend != "cluster":
        return
    if not has_member_data(layout.server_data):
        yield Finding(
            f"{name} is no member of etcd, so it cannot tell the others its new address",
            f"run `decube nodes retire {name}` on another server, and `decube join` here",
        )
        return
    # The others must agree on the change, and may not be able to reach this member until then.
    silent = [server for server in others if not _is_member_listening(server.host)]
    if len(others) - len(silent) < min(len(others), len(state.server_list.servers) // 2 + 1):
        listed = ", ".join(f"{server.name} at {server.host}" for server in silent)
        yield Finding(
            f"too few servers respond on port {PEER_PORT}; these do not: {listed}",
            "start them, and move one server at a time: see `decube manual machines`",
        )


def move_step(layout: Layout, host: str) -> Step:
    """Return the step that gives a server its new host."""

    def is_done() -> bool:
        state = read_server_state(layout.server_data)
        return state is not None and state.own.host == host

    return Step(
        f"move this server to {host}", is_done, partial(move_server, layout.server_data, host)
    )


def replace_url_host(urls: tuple[str, ...], old: str, new: str) -> tuple[str, ...]:
    """Return URLs with a new host in the place of an old one."""
    parts = map(urlsplit, urls)
    return tuple(
        f"{url.scheme}://{Address(new, url.port or 0)}" if url.hostname == old else url.geturl()
        for url in parts
    )


def fetch_rest_urls(
    address: str, fingerprints: Collection[str], known_urls: tuple[str, ...]
) -> tuple[str, ...]:
    """Return the URL of the REST API at a server's new address. Raises `DecubeError`.

    The server must have the CA that this machine trusts.
    """
    destination = parse_server_address(address)
    if ca_fingerprint(asyncio.run(fetch_unverified_ca(destination))) not in fingerprints:
        raise Denied(
            f"{address} is not a server of this machine's cluster",
            hint="check the address; to join another cluster, give its --token",
        )
    first = known_urls[:1]
    old = urlsplit(first[0]).hostname if first else ""
    return replace_url_host(first, old or "", destination.host)


def _is_member_listening(host: str) -> bool:
    try:
        socket.create_connection((host, PEER_PORT), _CONNECT_S_MAX).close()
    except OSError:
        return False
    return True
