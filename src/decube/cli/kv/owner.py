"""Authenticates the server's owner to its etcd port, for commands on the same machine.

The port names its token file and proves that it knows the token, as in `client.local_token`. The
token changes at each start and is read for each call. So a watch or migration survives a restart,
and a program that takes over the port of a stopped server receives a useless token.
"""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING, Final

import msgspec

from decube.client.local_token import local_token_file, read_token
from decube.client.rest import RestClient
from decube.client.tls import ClientTls
from decube.kit.errors import DecubeError
from decube.kit.net.addresses import Address, strip_port
from decube.model.reserved_keys import OWNER_HEADER
from decube.store.remote.options import Endpoint

if TYPE_CHECKING:
    from pathlib import Path

    from decube.store.remote.options import Metadata, RemoteOptions

_PROOF_S_MAX: Final = 5.0


def with_owner_token(options: RemoteOptions) -> RemoteOptions:
    """Return options that send the owner's token to each endpoint that this user owns. Blocks."""
    files: dict[str, Path] = {}
    endpoints = []
    for address in options.endpoints:
        endpoint, file = _find_token(address, options)
        endpoints.append(endpoint)
        if file is not None:
            files[Endpoint.parse(endpoint).target] = file
    if not files:
        return options

    def metadata(endpoint: Endpoint) -> Metadata:
        token = read_token(files[endpoint.target]) if endpoint.target in files else ""
        return ((OWNER_HEADER, token),) if token else ()

    return msgspec.structs.replace(options, endpoints=tuple(endpoints), extra_metadata=metadata)


def _find_token(address: str, options: RemoteOptions) -> tuple[str, Path | None]:
    """Return the endpoint to use, and its token file if this user can read it."""
    endpoint, files = Endpoint.parse(address), options.tls
    if not _is_local_endpoint(endpoint):
        return address, None
    tls = None
    if files is not None:
        tls = ClientTls(cacert=files.ca_file, cert=files.cert_file, key_file=files.key_file)
    is_secure = endpoint.tls or files is not None
    url = f"{'https' if is_secure else 'http'}://{endpoint.target}"
    try:
        client = RestClient(url, min(options.request_timeout_s, _PROOF_S_MAX), tls)
        file = local_token_file(client)
    except DecubeError:
        return address, None  # another etcd, or a failure that the first call reports
    if file is None or client.peer is None or is_secure:
        return address, file
    # A name such as localhost has several addresses, and another user may listen on one of them.
    return str(Address(*client.peer)), file


def _is_local_endpoint(endpoint: Endpoint) -> bool:
    """Return whether an endpoint is on this machine, by trying to bind its address."""
    host = strip_port(endpoint.target)
    try:
        family, kind, _, _, address = socket.getaddrinfo(host, 0, type=socket.SOCK_DGRAM)[0]
        with socket.socket(family, kind) as probe:
            probe.bind(address)
    except OSError, UnicodeError:
        return False
    return True
