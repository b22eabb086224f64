"""The stand-in for `kube-apiserver`: opens the port, and has the stand-in for `etcd` serve it.

The port opens first. So envtest's health check waits in its backlog and returns as soon as the API
is ready, instead of at its next poll.
"""

from __future__ import annotations

import signal
import socket
from contextlib import suppress
from typing import TYPE_CHECKING

from decube.daemon.envtest.api_server_flags import read_api_server_flags
from decube.daemon.envtest.handover import MESSAGE_BYTES_MAX, send_api_server
from decube.kit.errors import Invalid, Unavailable, system_reason
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.kit.net.addresses import Address, parse_address
from decube.serving.listening import listen_on

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.daemon.envtest.flags import Flags


def run_kube_apiserver(flags: Flags, warn: Callable[[str], None]) -> None:
    """Have the API served until SIGTERM or SIGINT. Raises `DecubeError`."""
    etcd = flags.take_url("etcd-servers", "http://127.0.0.1:2379")
    address = _take_secure_address(flags)
    api_flags = read_api_server_flags(flags)
    for warning in flags.warnings():
        warn(warning)
    try:
        api_socket = listen_on(address)
    except OSError as error:
        raise StartFailure(
            system_reason(error), ExitCode.CANNOT_LISTEN, hint="set another --secure-port"
        ) from error
    with api_socket:
        connection = send_api_server(etcd.port, api_flags, api_socket)
    with connection:
        _wait_until_api_stops(connection)


def _take_secure_address(flags: Flags) -> Address:
    host, port = flags.take("bind-address", "127.0.0.1"), flags.take("secure-port", "6443")
    try:
        return Address(host, parse_address(f":{port}").port)
    except ValueError as error:
        raise Invalid(f'--secure-port: "{port}" is not a port') from error


def _wait_until_api_stops(connection: socket.socket) -> None:
    """Pass signals on, and wait for the end of the API. Raises `DecubeError` if it has failed."""
    is_stopping = False

    def stop(*_: object) -> None:
        nonlocal is_stopping
        is_stopping = True
        with suppress(OSError):
            connection.shutdown(socket.SHUT_WR)

    for signal_number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(signal_number, stop)
    with suppress(ConnectionError):
        if failure := connection.recv(MESSAGE_BYTES_MAX):
            raise Invalid(failure.decode())
    if not is_stopping:
        raise Unavailable("the stand-in for etcd has ended", hint="its output has the reason")
