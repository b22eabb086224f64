"""Joins a cluster with a token, and renews the certificate that the agent gets for it."""

from __future__ import annotations

import base64
import hashlib
import ssl
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
import structlog
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding

from decube.client.http_client import HttpClient, Request
from decube.client.kubernetes.kubeconfig import Access, present
from decube.client.kubernetes.kubeconfig_file import kubeconfig
from decube.client.kubernetes.objects import Kubernetes
from decube.client.rest import RestClient
from decube.kit.certificate_authority import Issued, key_pem
from decube.kit.certificates import fingerprint_of, read_certificates
from decube.kit.durable_files import replace_file
from decube.kit.errors import DecubeError, Denied, Invalid

if TYPE_CHECKING:
    from pathlib import Path

    from decube.kit.clock import Clock

_AUTHORITY: Final = "/decube/v1/authority"
_CERTIFICATES: Final = "/decube/v1/node-certificates"
_PARTS, _TIMEOUT_S, _PORT = 3, 30.0, 6443
_CHECK_S: Final = 3600.0
_log = structlog.get_logger("decube.agent")


class _Key(NamedTuple):
    """A new private key, and the request for its certificate; both PEM."""

    private: bytes
    request: str


def _new_key() -> _Key:
    key = ec.generate_private_key(ec.SECP256R1())
    builder = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([]))
    request = builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)
    return _Key(key_pem(key), request.decode())


async def join(server: str, token: str, name: str, file: Path) -> None:
    """Get a certificate for a new node, and write the file with it. Raises `DecubeError`."""
    digest = token.rpartition(".")[2]
    if token.count(".") != _PARTS - 1 or len(digest) != len(hashlib.sha256().hexdigest()):
        raise Invalid("this is not the token of a node", hint="decube nodes token create")
    if "://" not in server:
        server = f"https://{server}"
    to = RestClient(server, _TIMEOUT_S).destination
    to = to._replace(port=to.port or _PORT)
    # The token says which certificate to trust, so this first answer may come from anybody.
    anybody = ssl.create_default_context()
    anybody.check_hostname, anybody.verify_mode = False, ssl.CERT_NONE
    first = HttpClient(to._replace(context=anybody))
    answer = await first.send(Request("GET", _AUTHORITY), token="", timeout_s=_TIMEOUT_S)
    first.close()
    authority = answer.body
    if _digest_of(authority) != digest:
        raise Denied(
            f"{server} is not the server that created this token",
            hint="check the address, or create a new token with `decube nodes token create`",
        )
    trusted = ssl.create_default_context(cadata=authority.decode())
    api = Kubernetes(Access(to._replace(context=trusted), token, ""))
    key = _new_key()
    try:
        made = await api.call("POST", _CERTIFICATES, {"node": name, "request": key.request})
    finally:
        api.close()
    client = Issued(made["certificate"].encode(), key.private)
    file.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    replace_file(file, kubeconfig(f"{to.host}:{to.port}", authority, client, user=name))


def _digest_of(authority: bytes) -> str:
    try:
        (found,) = read_certificates(authority)
    except (DecubeError, ValueError):
        return ""
    return fingerprint_of(found)


class Renewal:
    """Renews the certificate in a file after two thirds of its time."""

    def __init__(self, access: Access, name: str, file: Path, clock: Clock) -> None:
        self._access = access
        self._name = name
        self._file = file
        self._clock = clock

    async def run(self) -> None:
        """Look each hour until cancelled."""
        while True:
            try:
                await self.renew_if_due()
            except DecubeError as error:
                _log.warning("the certificate cannot be renewed", error=error.message)
            await self._clock.sleep(_CHECK_S)

    async def renew_if_due(self) -> bool:
        """Renew the certificate if it is time. Connections from now on use the new one."""
        authority, certificate = _pems(self._file)
        (old,) = read_certificates(certificate)
        valid = old.not_valid_after_utc - old.not_valid_before_utc
        if self._clock.now() < old.not_valid_before_utc + valid * 2 / 3:
            return False
        key = _new_key()
        body = {"node": self._name, "request": key.request}
        api = Kubernetes(self._access)
        try:
            made = await api.call("POST", _CERTIFICATES, body)
        finally:
            api.close()
        client, to = Issued(made["certificate"].encode(), key.private), self._access.destination
        content = kubeconfig(f"{to.host}:{to.port}", authority, client, user=self._name)
        replace_file(self._file, content)
        if to.context is not None:
            present(to.context, *client)
        return True


def _pems(file: Path) -> tuple[bytes, bytes]:
    """Return the authority and the client's certificate in a file that `join` wrote."""
    found = msgspec.json.decode(file.read_bytes())
    cluster, user = found["clusters"][0]["cluster"], found["users"][0]["user"]
    names = (cluster["certificate-authority-data"], user["client-certificate-data"])
    authority, certificate = map(base64.b64decode, names)
    return authority, certificate
