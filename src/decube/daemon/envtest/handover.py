"""The connection by which the stand-in `kube-apiserver` has its API served by the stand-in `etcd`.

1. `kube-apiserver` sends one message with its `ApiServerFlags` and its listening socket.
2. `etcd` serves the API until the other side stops sending, as it also does when it is killed.
3. `etcd` closes the connection when the API has stopped, after a message if it has failed.

The socket's abstract address has the number of the etcd port, which is all that both sides know.
Any user can use such an address, so both check that the other side has their own user.
"""

from __future__ import annotations

import os
import socket
from typing import Final

import msgspec

from decube.daemon.envtest.api_server_flags import ApiServerFlags
from decube.kit.errors import Denied, Unavailable
from decube.kit.net.unix_sockets import peer_credentials

MESSAGE_BYTES_MAX: Final = 64 * 1024


def listen_for_api_servers(etcd_port: int) -> socket.socket:
    """Return the socket on which `etcd` accepts API servers. Raises `OSError`."""
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    listener.bind(_address(etcd_port))
    listener.listen()
    return listener


def send_api_server(
    etcd_port: int, flags: ApiServerFlags, api_socket: socket.socket
) -> socket.socket:
    """Hand an API server over, and return the connection. Raises `Unavailable` and `Denied`."""
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    try:
        connection.connect(_address(etcd_port))
        _require_same_user(connection)
        socket.send_fds(connection, [msgspec.json.encode(flags)], [api_socket.fileno()])
    except OSError as error:
        connection.close()
        raise Unavailable(
            f"--etcd-servers: DeCube's stand-in for etcd does not run on port {etcd_port}",
            hint="use both stand-ins: set KUBEBUILDER_ASSETS, and unset TEST_ASSET_ETCD",
        ) from error
    return connection


def receive_api_server(connection: socket.socket) -> tuple[ApiServerFlags, socket.socket]:
    """Wait for the flags and the socket of an API server. Raises `Unavailable` and `Denied`."""
    _require_same_user(connection)
    message, descriptors, _, _ = socket.recv_fds(connection, MESSAGE_BYTES_MAX, 1)
    if not descriptors:
        raise Unavailable("kube-apiserver has ended during its start")
    api_socket = socket.socket(fileno=descriptors[0])
    api_socket.set_inheritable(False)
    return msgspec.json.decode(message, type=ApiServerFlags), api_socket


def _address(etcd_port: int) -> str:
    return f"\0decube-envtest-{etcd_port}"


def _require_same_user(connection: socket.socket) -> None:
    if peer_credentials(connection).uid != os.geteuid():
        raise Denied(
            "the stand-ins for etcd and kube-apiserver belong to different users",
            hint="start both as one user",
        )
