"""The protocol that passes the DNS and API proxy sockets from the standby process to a new agent.

The standby listens on an abstract Unix socket, which belongs to the network namespace, like the
addresses that it serves. It sends its sockets to each client, and keeps serving until that client
sends `DISMISS`. A running agent closes such connections at once.
"""

from __future__ import annotations

import os
import socket
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from decube.kit.net.unix_sockets import peer_credentials

CONTROL_ADDRESS: Final = b"\0decube-agent-standby"
DISMISS: Final = b"."
_SOCKETS_MAX: Final = 8
_TIMEOUT_S: Final = 10.0
"""A standby that has just been woken responds once Python has started."""


class InheritedListeningSockets(NamedTuple):
    """The DNS and API proxy sockets that a new agent inherits from the standby process.

    The standby process serves cluster DNS and `kubernetes.default` while the agent is down, until
    it is told to exit through `connection`.
    """

    connection: socket.socket
    sockets: list[socket.socket]

    def request_standby_exit(self) -> None:
        """Tell the standby DNS and API proxy process to finish its requests and exit."""
        with suppress(OSError), self.connection:
            self.connection.send(DISMISS)


def request_sockets_from_standby() -> InheritedListeningSockets | None:
    """Get the DNS and API proxy sockets from the process that serves them while no agent runs.

    Returns None if there is no such process. Blocks.
    """
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    connection.settimeout(_TIMEOUT_S)
    with suppress(OSError):
        connection.connect(CONTROL_ADDRESS)
        # Any user can bind an abstract name.
        if peer_credentials(connection).uid == os.geteuid():
            _, descriptors, _, _ = socket.recv_fds(connection, 1, _SOCKETS_MAX)
            if descriptors:
                return InheritedListeningSockets(
                    connection, list(map(socket_from_inherited_fd, descriptors))
                )
    connection.close()
    return None


def stop_standby_dns_and_api_proxy() -> None:
    """Stop the standby DNS and API proxy process, if any, and wait for its exit. Blocks."""
    if handover := request_sockets_from_standby():
        for inherited in handover.sockets:
            inherited.close()
        with suppress(OSError), handover.connection as connection:
            connection.send(DISMISS)
            connection.recv(1)


def socket_from_inherited_fd(descriptor: int) -> socket.socket:
    """Return the non-blocking socket for a descriptor that another process has passed."""
    adopted = socket.socket(fileno=descriptor)
    adopted.set_inheritable(False)
    adopted.settimeout(0)
    return adopted


def is_unix_socket_peer_trusted(connection: socket.socket) -> bool:
    """Return whether a Unix socket's peer has this process's uid and PID namespace.

    That excludes `hostNetwork` pods, which can reach the socket too.
    """
    pid, uid, _ = peer_credentials(connection)
    try:
        return uid == os.geteuid() and Path(f"/proc/{pid}/ns/pid").samefile("/proc/self/ns/pid")
    except OSError:
        return False
