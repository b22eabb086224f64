"""Opens the sockets of a listener, with an error that names the address."""

from __future__ import annotations

import errno
import logging
import socket

from decube.kit.net.addresses import Address
from decube.kit.net.ip_families import socket_family_of

BACKLOG = 2048
_log = logging.getLogger("decube.api")  # A server opens its ports before it imports structlog.


def listen_on(address: Address) -> socket.socket:
    """Return a listening socket.

    Raises `OSError` with the address, or `gaierror` if its name cannot be resolved.
    """
    try:
        resolved = resolve_address(address)
        family = socket_family_of(resolved.host)
        listener = socket.socket(family, socket.SOCK_STREAM)
    except OSError as error:
        raise _error_with_address(error, address) from error
    try:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:  # `[::]` includes IPv4, whatever `net.ipv6.bindv6only` says.
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        listener.bind((resolved.host, resolved.port))
        listener.listen(BACKLOG)
    except OSError as error:
        listener.close()
        raise _error_with_address(error, address) from error
    listener.setblocking(False)  # noqa: FBT003 - its only parameter
    return listener


def resolve_address(address: Address) -> Address:
    """Return an address with its host as an IP address. Raises `OSError`."""
    return _resolve_addresses(address)[0]


def listen_on_all(address: Address) -> list[socket.socket]:
    """Return a listening socket for each IP address of a host, all with the same port.

    A name can have addresses that this machine lacks, such as ::1 without IPv6. Raises like
    `listen_on` if none is left, or if the port is taken at the first one.
    """
    try:
        candidates = _resolve_addresses(address)
    except OSError as error:
        raise _error_with_address(error, address) from error
    listeners: list[socket.socket] = []
    errors: list[OSError] = []
    for candidate in candidates:
        port = listeners[0].getsockname()[1] if listeners else address.port
        try:
            listeners.append(listen_on(Address(candidate.host, port)))
        except OSError as error:
            errors.append(error)
            if error.errno == errno.EADDRINUSE and not listeners:
                raise
            if error.errno == errno.EADDRINUSE:
                _log.warning("another program has an address of the name: %s", error.strerror)
    if not listeners:
        raise errors[0]
    return listeners


def _resolve_addresses(address: Address) -> list[Address]:
    if address.is_ip:
        return [address]
    try:
        entries = socket.getaddrinfo(
            address.host, address.port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )
    except UnicodeError as error:
        # The name cannot be encoded for DNS.
        raise socket.gaierror(socket.EAI_NONAME, f"{address.host} is not a host name") from error
    # `localhost` often has both, and clients try IPv4 everywhere.
    entries.sort(key=lambda entry: entry[0] is not socket.AF_INET)
    hosts = dict.fromkeys(str(entry[4][0]) for entry in entries)
    return [Address(host, address.port) for host in hosts]


def _error_with_address(error: OSError, address: Address) -> OSError:
    error_type = socket.gaierror if isinstance(error, socket.gaierror) else OSError
    return error_type(error.errno, f"cannot listen on {address}: {error.strerror}")
