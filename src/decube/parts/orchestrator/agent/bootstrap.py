"""Joins a cluster with a token, and gets the certificates of a node."""

from __future__ import annotations

import asyncio
import hashlib
import ssl
from typing import TYPE_CHECKING, Final, NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding

from decube.client.http_client import HttpClient, Request
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import ClientConfig, read_client_certificate, read_cluster
from decube.client.kubernetes.kubeconfig_file import kubeconfig
from decube.client.rest import RestClient
from decube.client.tls import insecure_tls_context
from decube.kit.addresses import Address
from decube.kit.certificate_authority import Issued, key_pem
from decube.kit.certificates import facts_of, fingerprint_of, read_certificates, read_private_key
from decube.kit.durable_files import replace_file
from decube.kit.errors import Conflict, DecubeError, Denied, Invalid, system_reason

if TYPE_CHECKING:
    from datetime import datetime
    from pathlib import Path

    from decube.client.destination import Destination

_AUTHORITY: Final = "/decube/v1/authority"
_CERTIFICATES: Final = "/decube/v1/node-certificates"
_PARTS, _TIMEOUT_S, _PORT = 3, 30.0, 6443
REJOIN: Final = (
    "create a token with `decube nodes token create`, and start the agent with it: "
    "the node keeps its pods and volumes"
)


class _Key(NamedTuple):
    """A new private key, and the request for its certificate; both PEM."""

    private: bytes
    request: str


class _Membership(NamedTuple):
    """What the kubeconfig of a node that has joined contains."""

    server: str
    authority: bytes
    client: Issued


def _key_with_request(private: bytes = b"") -> _Key:
    """Return an existing key, or else a new one."""
    key = read_private_key(private) if private else None
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        key = ec.generate_private_key(ec.SECP256R1())
    builder = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([]))
    request = builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)
    return _Key(key_pem(key), request.decode())


async def join(server: str, token: str, name: str, file: Path, now: datetime) -> None:
    """Get a certificate for a node and write the file with it, unless the file has a valid one.

    So the token can stay in the command of a service after it has expired. Raises `DecubeError`.
    """
    digest = token.rpartition(".")[2]
    if token.count(".") != _PARTS - 1 or len(digest) != len(hashlib.sha256().hexdigest()):
        raise Invalid("this is not the token of a node", hint="decube nodes token create")
    earlier = _read_membership(file) if await asyncio.to_thread(file.exists) else None
    previous = earlier.client if earlier and _digest_of(earlier.authority) == digest else None
    if previous and facts_of(read_certificates(previous.certificate)[0]).is_valid(now):
        return
    server = server or (earlier.server if earlier else "")
    if not server:
        raise Invalid("--token needs the server: add --server HOST:6443", field="server")
    to = _destination_of(server)
    if earlier and not previous and earlier.server != f"https://{_address_of(to)}":
        raise Conflict(
            f"this machine is a node of another cluster, at {earlier.server}",
            hint="leave out --token, or leave that cluster with `decube agent reset`",
        )
    authority = await _fetch_authority(to, digest)
    trusted = ssl.create_default_context(cadata=authority.decode())
    access = ClientConfig(to._replace(context=trusted), token, "")
    await _request_certificate(access, authority, name, file, previous)


def use_server(server: str, name: str, file: Path) -> None:
    """Follow a cluster to another address, as after a restore. Raises `Invalid`.

    The CA stays, so the node still trusts only its own cluster.
    """
    address, membership = _address_of(_destination_of(server)), _read_membership(file)
    if membership.server != f"https://{address}":
        _write(file, kubeconfig(address, membership.authority, membership.client, user=name))


async def renew(access: ClientConfig, name: str, file: Path) -> None:
    """Replace the certificate in the file, for which it is the proof. Raises `DecubeError`."""
    await _request_certificate(access, _read_membership(file).authority, name, file, None)


async def _fetch_authority(to: Destination, digest: str) -> bytes:
    # The token says which certificate to trust, so this first answer may come from anybody.
    first = HttpClient(to._replace(context=insecure_tls_context()))
    answer = await first.send(Request("GET", _AUTHORITY), token="", timeout_s=_TIMEOUT_S)
    first.close()
    authority = answer.body
    if _digest_of(authority) != digest:
        raise Denied(
            f"{to.address} is not the server that created this token",
            hint="check the address, or create a new token with `decube nodes token create`",
        )
    return authority


async def _request_certificate(
    access: ClientConfig, authority: bytes, name: str, file: Path, previous: Issued | None
) -> None:
    """Write a kubeconfig with a new certificate. The key of a `previous` one proves the name."""
    key = _key_with_request(previous.private_key if previous else b"")
    body = {"node": name, "request": key.request}
    if previous:
        body["previous"] = previous.certificate.decode()
    api = KubernetesClient(access)
    try:
        made = await api.call("POST", _CERTIFICATES, body)
    finally:
        api.close()
    client = Issued(made["certificate"].encode(), key.private)
    _write(file, kubeconfig(_address_of(access.destination), authority, client, user=name))


def _write(file: Path, content: bytes) -> None:
    try:
        file.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        replace_file(file, content)
    except OSError as error:
        raise Invalid(f"cannot write {file}: {system_reason(error)}") from error


def _destination_of(server: str) -> Destination:
    to = RestClient(server if "://" in server else f"https://{server}", _TIMEOUT_S).destination
    return to._replace(port=to.port or _PORT)


def _address_of(to: Destination) -> str:
    return str(Address(to.host, to.port or _PORT))


def _digest_of(authority: bytes) -> str:
    try:
        (found,) = read_certificates(authority)
    except (DecubeError, ValueError):
        return ""
    return fingerprint_of(found)


def _read_membership(file: Path) -> _Membership:
    """Read a file that `join` wrote. Raises `Invalid`."""
    try:
        client = Issued(*read_client_certificate(file))
        read_certificates(client.certificate)
        return _Membership(*read_cluster(file), client)
    except (Invalid, ValueError) as error:
        raise Invalid(f"{file} is not the kubeconfig of a node: remove it to join again") from error
