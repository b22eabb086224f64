"""Joins a cluster with a token, through the port of its Kubernetes API.

The token ends with the fingerprint of the cluster's CA. The client fetches the CA first, and sends
the token only to a server that has a certificate of that CA.
"""

from __future__ import annotations

import hashlib
import ssl
from contextlib import closing
from typing import TYPE_CHECKING, Final

import msgspec

from decube.client.http_client import HttpClient, Request
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import ClientConfig
from decube.client.rest import RestClient
from decube.client.servers import ca_fingerprint
from decube.client.tls import insecure_tls_context
from decube.kit.clock import Clock, SystemClock
from decube.kit.crypto.trust import client_context
from decube.kit.errors import AlreadyExists, Conflict, DecubeError, Denied, Invalid, NotFound
from decube.kit.net.addresses import Address
from decube.model.joining import JOIN_ROUTE, TRUST_PATH, JoinRequest, JoinResponse, TrustedCas

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.client.destination import Destination

KUBERNETES_PORT: Final = 6443
INVITATION_HINT: Final = (
    "`decube nodes token create --as ROLE` on a server prints the whole command"
)
_CA_PATH: Final = "/decube/v1/authority"
_TOKEN_PARTS: Final = 3
_TIMEOUT_S: Final = 30.0
# Longer than a cluster needs to notice that a node and an executor are dead.
_REPLACEMENT_WAIT_S_MAX: Final = 240.0
# Removing a server begins with a backup.
_REMOVAL_S_MAX: Final = 600.0
_RETRY_S: Final = 2.0
_SYSTEM_CLOCK: Final = SystemClock()


async def request_join(  # noqa: PLR0913 - three are optional
    address: str,
    token: str,
    request: JoinRequest,
    *,
    dry_run: bool = False,
    on_wait: Callable[[str], None] | None = None,
    clock: Clock = _SYSTEM_CLOCK,
) -> JoinResponse:
    """Join the cluster at `HOST[:PORT]`, and return what the machine needs for its role.

    A dry run makes the same checks, and changes nothing. A replacement of a machine that has just
    died waits until the cluster has noticed that, and calls `on_wait` once; a dry run waits only
    with `on_wait`. Raises `DecubeError`.
    """
    config, _ = await connect_with_token(parse_server_address(address), token)
    path = f"{JOIN_ROUTE}{request.role}{'?dryRun=All' if dry_run else ''}"
    deadline_s = clock.monotonic_s() + _REPLACEMENT_WAIT_S_MAX
    api, is_waiting = KubernetesClient(config), False
    if request.replaces and not dry_run:
        api = api.with_timeout(_REMOVAL_S_MAX)
    try:
        while True:
            try:
                response = await api.call("POST", path, msgspec.to_builtins(request))
                return _decode_response(response, request, address)
            except NotFound as error:
                raise NotFound(
                    f"the server at {address} does not support `decube join`",
                    hint="upgrade it, or join as a node with `decube agent`",
                ) from error
            except Conflict as error:
                may_wait = (on_wait or not dry_run) and clock.monotonic_s() <= deadline_s
                if isinstance(error, AlreadyExists) or not may_wait:
                    raise
                if on_wait and not is_waiting:
                    on_wait(error.message)
                is_waiting = True
            await clock.sleep(_RETRY_S)
    finally:
        api.close()


def _decode_response(response: object, request: JoinRequest, address: str) -> JoinResponse:
    decoded = msgspec.convert(response, JoinResponse)
    if decoded.replaced != request.replaces:
        raise Invalid(f"the server at {address} does not support --replace", hint="upgrade it")
    return decoded


async def connect_with_token(destination: Destination, token: str) -> tuple[ClientConfig, bytes]:
    """Return a client configuration that trusts only the token's CA, and that CA in PEM.

    Raises `Invalid` for a malformed token, `Denied` for another cluster, and `Unavailable`.
    """
    fingerprint = pinned_fingerprint(token)
    ca = await fetch_unverified_ca(destination)
    if ca_fingerprint(ca) != fingerprint:
        with closing(HttpClient(destination._replace(context=insecure_tls_context()))) as http:
            cas = await _read_trusted_cas(http)  # only for the message
        if cas is not None and fingerprint in cas.fingerprints:
            raise Denied(
                "the token is from before the cluster's CA was replaced",
                hint="create a new one with `decube nodes token create`",
            )
        raise Denied(
            f"{destination.address} is not the server that created this token",
            hint="check the address, or create a new token with `decube nodes token create`",
        )
    trusted = client_context(ca.decode())
    return ClientConfig(destination._replace(context=trusted), token, ""), ca


async def fetch_unverified_ca(destination: Destination) -> bytes:
    """Return the CA that a server names, to compare its fingerprint. Raises `Unavailable`."""
    http = HttpClient(destination._replace(context=insecure_tls_context()))
    try:
        return (await http.send(Request("GET", _CA_PATH), token="", timeout_s=_TIMEOUT_S)).body
    finally:
        http.close()


async def fetch_trusted_cas(destination: Destination, token: str) -> TrustedCas | None:
    """Return the present and earlier CAs of a token's cluster; None if it does not tell."""
    try:
        config, _ = await connect_with_token(destination, token)
    except DecubeError:
        return None  # The join reports it.
    with closing(HttpClient(config.destination)) as http:
        return await _read_trusted_cas(http)


async def _read_trusted_cas(http: HttpClient) -> TrustedCas | None:
    try:
        response = await http.send(Request("GET", TRUST_PATH), token="", timeout_s=_TIMEOUT_S)
        return msgspec.json.decode(response.body, type=TrustedCas)
    except DecubeError, ValueError:
        return None


def pinned_fingerprint(token: str) -> str:
    """Return the fingerprint of the CA in a join token. Raises `Invalid`."""
    parts = token.split(".")
    if len(parts) != _TOKEN_PARTS or len(parts[-1]) != len(hashlib.sha256().hexdigest()):
        raise Invalid("this is not the token of a node", hint="decube nodes token create")
    return parts[-1]


def parse_server_address(address: str) -> Destination:
    """Parse `HOST[:PORT]` or the URL of a Kubernetes API. Raises `Invalid`."""
    if address.count(":") > 1 and "[" not in address and "://" not in address:
        raise Invalid(
            f'"{address}" is ambiguous',
            field="server",
            hint=f"write an IPv6 address in brackets, like '[fd00::1]:{KUBERNETES_PORT}'",
        )
    url = address if "://" in address else f"https://{address}"
    # Only the token's CA will be trusted, and the system's take time and memory to load.
    no_cas = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT) if url.startswith("https:") else None
    destination = RestClient(url, _TIMEOUT_S, no_cas).destination
    if destination.port:
        return destination
    name = str(Address(destination.host, KUBERNETES_PORT))
    return destination._replace(address=name, port=KUBERNETES_PORT)
