"""The credential plugin of a kubeconfig with failover: starts the relay, prints the credentials.

The credentials expire before an idle relay exits, so a long-running client always runs the plugin
again before it would find the port closed.
"""

import errno
import json
import os
import socket
from contextlib import suppress
from datetime import timedelta
from typing import Final, NoReturn

import msgspec

from decube.client.kubernetes.failover import EXEC_VERSION, VARIABLE, RelayConfig
from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict, Invalid, Unavailable, system_reason
from decube.model.timestamps import rfc3339

_HOST: Final = "127.0.0.1"
# Below the ports that systems assign to outgoing connections, and those of Services.
_PORTS: Final = range(20_000, 30_000)
_PORT_TRIES_MAX: Final = 100
_CREDENTIAL_TTL: Final = timedelta(minutes=2)
_IDLE_S_MAX: Final = 300.0
_GREETING_S_MAX: Final = 5.0
_HINT: Final = "`decube kubeconfig` writes a new kubeconfig"


def print_credential() -> int:
    """Make sure that the relay runs, and print the `ExecCredential`. Raises `DecubeError`."""
    try:
        relay = msgspec.json.decode(os.environ.get(VARIABLE, ""), type=RelayConfig)
    except ValueError as error:
        raise Invalid(f"the kubeconfig has no valid {VARIABLE}", hint=_HINT) from error
    if not hasattr(os, "fork"):
        raise Invalid("this system cannot run the relay of this kubeconfig", hint=_HINT)
    _ensure_relay(relay)
    status = {"expirationTimestamp": rfc3339(SystemClock().now() + _CREDENTIAL_TTL)}
    if relay.token:
        status["token"] = relay.token
    else:
        status |= {"clientCertificateData": relay.certificate, "clientKeyData": relay.key}
    print(json.dumps({"apiVersion": EXEC_VERSION, "kind": "ExecCredential", "status": status}))
    return 0


def with_usable_port(relay: RelayConfig) -> RelayConfig:
    """Choose a port that is free or has this cluster's relay; the same one whenever possible."""
    start = int(relay.cluster_id, 16)
    for offset in range(_PORT_TRIES_MAX):
        candidate = msgspec.structs.replace(relay, port=_PORTS[(start + offset) % len(_PORTS)])
        if (listener := _listen(candidate.port)) is not None:
            listener.close()
            return candidate
        if offset == 0 and _is_relay_running(candidate):
            return candidate
    raise Unavailable(f"no port from {_PORTS.start} to {_PORTS.stop} is free on {_HOST}")


def _ensure_relay(relay: RelayConfig) -> None:
    # Twice, because an idle relay can exit between the two steps.
    for _ in range(2):
        if (listener := _listen(relay.port)) is not None:
            # The port already accepts connections, so nobody has to wait for the child.
            with listener:
                if os.fork() == 0:
                    _run_relay(relay, listener)
            return
        if _is_relay_running(relay):
            return
    raise Conflict(f"another program uses the kubeconfig's port {_HOST}:{relay.port}", hint=_HINT)


def _listen(port: int) -> socket.socket | None:
    """Return a listening socket, None if the port is taken."""
    try:
        return socket.create_server((_HOST, port))
    except OSError as error:
        if error.errno == errno.EADDRINUSE:
            return None
        raise Unavailable(f"cannot listen on {_HOST}:{port}: {system_reason(error)}") from error


def _is_relay_running(relay: RelayConfig) -> bool:
    """Return whether this cluster's relay has the port. The question also keeps it running."""
    with suppress(OSError), socket.create_connection((_HOST, relay.port), _GREETING_S_MAX) as peer:
        peer.shutdown(socket.SHUT_WR)
        return peer.recv(len(relay.cluster_id)) == relay.cluster_id
    return False


def _run_relay(relay: RelayConfig, listener: socket.socket) -> NoReturn:
    """Run the relay in a forked process, without kubectl's terminal, pipes and directory."""
    try:
        os.setsid()
        os.chdir("/")
        null = os.open(os.devnull, os.O_RDWR)
        for descriptor in range(3):
            os.dup2(null, descriptor)
        os.closerange(3, listener.fileno())
        os.closerange(listener.fileno() + 1, os.sysconf("SC_OPEN_MAX"))
        import asyncio

        from decube.client.kubernetes.relay import Relay
        from decube.kit.process.open_files import raise_open_file_limit

        raise_open_file_limit()
        asyncio.run(Relay(relay.servers, relay.ca, relay.cluster_id).run(listener, _IDLE_S_MAX))
    finally:
        os._exit(0)
