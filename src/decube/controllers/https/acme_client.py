"""Talks to an ACME CA with Certbot's library. Only an order or a renewal check imports it.

The library blocks, so each method runs in a thread, and none waits for the CA to make progress.
Its requests go through `send_request`, with the proxies and limits of all outside services.
The library signs and sends. Orders are decoded here, as it lacks some of their states and fields.
"""

from __future__ import annotations

import asyncio
import hashlib
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final, Self, override

import msgspec
import requests
from acme import client, crypto_util, errors, messages
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from josepy.b64 import b64encode
from josepy.errors import Error as JoseError
from josepy.interfaces import JSONDeSerializable
from josepy.jwa import ES256
from josepy.jwk import JWKEC
from requests.adapters import BaseAdapter

from decube.controllers.https.records import CaFailure, Proof
from decube.kit.crypto.trust import client_context
from decube.kit.http.outgoing import send_request
from decube.kit.version import product_version

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey

    from decube.kit.clock import Clock
    from decube.model.https import AcmeSettings

_TIMEOUT_S: Final = 20.0
_RESPONSE_BYTES_MAX: Final = 1 << 20
_NONCE_RETRIES: Final = 4
_HINTS: Final = {
    "dns": "give the host a public DNS record with the address of a node",
    "connection": "open port 80 of every address of the host to the CA, also IPv6",
    "unauthorized": "point all DNS records of the host at nodes of this cluster",
    "caa": "allow this CA in the CAA records of the domain",
    "rateLimited": "wait: DeCube tries again when the CA allows it",
    "rejectedIdentifier": "use a public name, or `decube.io/certificate: cluster-ca`",
    "externalAccountRequired": "run `decube https enable` with --eab-key-id and --eab-key-file",
}
_SETTINGS_HINT: Final = "check the CA's settings with `decube https status`"
_EXTERNAL_ACCOUNT_HINT: Final = "check --eab-key-id and its key, which some CAs accept only once"
_STALE_READS: Final = ("accountDoesNotExist", "orderNotReady")
"""With 404, the errors of a CA that reads from a replica which lacks its last write."""


class _Problem(msgspec.Struct):
    type: str = "about:blank"
    detail: str = ""

    @property
    def code(self) -> str:
        return self.type.removeprefix(messages.ERROR_PREFIX)

    def as_failure(self, *, is_temporary: bool = False) -> CaFailure:
        hint = _HINTS.get(self.code, _SETTINGS_HINT)
        return CaFailure(self.describe(), hint, is_temporary=is_temporary)

    def describe(self) -> str:
        return f"the CA reports {self.code}: {self.detail}"


class _Challenge(msgspec.Struct):
    type: str
    url: str
    token: str = ""
    status: str = "pending"
    error: _Problem | None = None


class _Identifier(msgspec.Struct, frozen=True):
    value: str = ""


class _Authorization(msgspec.Struct):
    status: str
    identifier: _Identifier = _Identifier()
    challenges: list[_Challenge] | None = None


class _Order(msgspec.Struct):
    status: str
    authorizations: list[str] | None = None
    finalize: str = ""
    certificate: str | None = None
    error: _Problem | None = None


class _Payload(JSONDeSerializable):
    """Any JSON object, in the form that the library signs."""

    def __init__(self, fields: dict[str, Any]) -> None:
        self._fields = fields

    @override
    def to_partial_json(self) -> dict[str, Any]:
        return self._fields

    @classmethod
    @override
    def from_json(cls, jobj: dict[str, Any]) -> Self:
        return cls(jobj)


class _Transport(BaseAdapter):
    """Sends the library's requests, and keeps the `Retry-After` that its errors lack."""

    def __init__(self, ca_pem: str) -> None:
        super().__init__()
        self._tls = client_context(ca_pem)
        self.status, self.retry_after = 0, ""

    @override
    def send(self, request: requests.PreparedRequest, *_: Any, **__: Any) -> requests.Response:
        self.status, self.retry_after = 0, ""
        body = request.body.encode() if isinstance(request.body, str) else None
        headers = {n: str(v) for n, v in request.headers.items() if n.lower() != "content-length"}
        sending = send_request(
            request.method or "GET",
            request.url or "",
            timeout_s=_TIMEOUT_S,
            bytes_max=0 if request.method == "HEAD" else _RESPONSE_BYTES_MAX,
            headers=headers,
            body=body,
            tls=self._tls,
        )
        received = asyncio.run(asyncio.wait_for(sending, 2 * _TIMEOUT_S))
        self.status, self.retry_after = received.status, received.headers.get("retry-after", "")
        response = requests.Response()
        response.status_code, response._content = received.status, received.body  # noqa: SLF001
        response.headers.update({n: v for n, v in received.headers.items()})  # noqa: C416
        response.request, response.url = request, request.url or ""
        return response

    @override
    def close(self) -> None:
        pass


class _Network(client.ClientNetwork):
    @override
    def post(self, *args: Any, **kwargs: Any) -> requests.Response:
        """Retry a bad nonce more than the library's one time, and never with an old one."""
        for _ in range(_NONCE_RETRIES):
            try:
                return super().post(*args, **kwargs)
            except messages.Error as error:
                if error.code != "badNonce":
                    raise
                self._nonces.clear()
        return super().post(*args, **kwargs)


class AcmeClient:
    """One account at one CA. Not for several threads at once. Methods raise `CaFailure`."""

    def __init__(self, settings: AcmeSettings, key: EllipticCurvePrivateKey, clock: Clock) -> None:
        self._settings = settings
        self._key = JWKEC(key=key)
        self._clock = clock
        self._transport: _Transport | None = None
        self._client: client.ClientV2 | None = None

    @property
    def retry_after_s(self) -> float:
        """What the last response asked to wait, or 0."""
        text = self._transport.retry_after if self._transport else ""
        try:
            if text.isdigit():
                return float(text)
            return max(0.0, (parsedate_to_datetime(text) - self._clock.now()).total_seconds())
        except ValueError, TypeError:
            return 0.0

    def create_order(self, hosts: Sequence[str], replaced_chain: str) -> str:
        """Return the URL of a new order. Naming its predecessor exempts it from rate limits."""
        fields = {"identifiers": [{"type": "dns", "value": host} for host in hosts]}
        with self._session() as acme:
            url = acme.directory["newOrder"]
            if replaces := _renewal_identifier(acme, replaced_chain):
                try:
                    return _post(acme, url, {**fields, "replaces": replaces}).headers["Location"]
                except errors.Error:
                    # An earlier order may have replaced it, or another account may own it.
                    if self._is_unavailable:
                        raise
            return _post(acme, url, fields).headers["Location"]

    def advance_order(
        self, url: str, key_pem: str, hosts: Sequence[str], published: Sequence[Proof] = ()
    ) -> tuple[str, list[Proof]]:
        """Take an order's next step, whatever its state.

        Return the chain once it is issued, and the TXT records that it needs besides `published`.
        """
        with self._session() as acme:
            order = _decode(_post(acme, url), _Order)
            if order.status in ("pending", "invalid"):
                return "", self._prove_hosts(acme, order, hosts, published)
            if order.status == "ready":
                pem = crypto_util.make_csr(key_pem.encode(), list(hosts))
                csr = b64encode(x509.load_pem_x509_csr(pem).public_bytes(Encoding.DER)).decode()
                order = _decode(_post(acme, order.finalize, {"csr": csr}), _Order)
            if order.status == "valid" and order.certificate:
                return _post(acme, order.certificate).text, []
            return "", []

    def renewal_time(self, chain: str) -> datetime | None:
        """Return a time in the window that the CA suggests (ARI); None if it has none."""
        with self._session() as acme:
            suggested, _ = acme.renewal_time(chain.encode())
            return suggested and suggested.astimezone(UTC)

    def _prove_hosts(
        self, acme: client.ClientV2, order: _Order, hosts: Sequence[str], published: Sequence[Proof]
    ) -> list[Proof]:
        """Ask the CA to validate the open challenges. Return the records that must exist first."""
        unproven, needed = _read_open_authorizations(acme, order), []
        ordered = {host.removeprefix("*.") for host in hosts}
        for authorization in unproven:
            # A CA must not choose other names for the records that we create.
            host = authorization.identifier.value.lower().removeprefix("*.")
            kind = "dns-01" if host in ordered and self._settings.dns_zone_of(host) else "http-01"
            challenge = next((c for c in authorization.challenges or () if c.type == kind), None)
            if challenge is None:
                hint = "see `decube manual https#wildcards`"
                raise CaFailure(f"the CA does not offer {kind.upper()} for {host}", hint)
            if challenge.status != "pending":
                continue
            if kind == "dns-01" and (proof := self._proof(host, challenge)) not in published:
                needed.append(proof)
            else:
                _post(acme, challenge.url, {})
        # step-ca keeps a failed challenge open, and validates it again when asked.
        if not needed and (problem := _first_problem(unproven)):
            raise problem.as_failure(is_temporary=True)
        return needed

    def _proof(self, host: str, challenge: _Challenge) -> Proof:
        """Return the record of a DNS-01 challenge (RFC 8555, 8.4)."""
        authorization = f"{challenge.token}.{b64encode(self._key.thumbprint()).decode()}"
        digest = hashlib.sha256(authorization.encode()).digest()
        return Proof(f"_acme-challenge.{host}", b64encode(digest).decode())

    @property
    def _status(self) -> int:
        """The status of the last response, or 0 if there was none."""
        return self._transport.status if self._transport else 0

    @property
    def _is_unavailable(self) -> bool:
        status = self._status
        return status == HTTPStatus.TOO_MANY_REQUESTS or status >= HTTPStatus.INTERNAL_SERVER_ERROR

    @contextmanager
    def _session(self) -> Iterator[client.ClientV2]:
        try:
            self._client = self._client or self._connect()
            yield self._client
        except messages.Error as error:
            self._client = None  # The CA may have lost the account.
            problem = _Problem(error.typ, error.detail or "")
            hint = _HINTS.get(problem.code, _SETTINGS_HINT)
            if problem.code == "externalAccountRequired" and self._settings.eab_key_id:
                hint = _EXTERNAL_ACCOUNT_HINT
            raise CaFailure(
                problem.describe(),
                hint,
                is_temporary=self._is_unavailable,
                may_be_stale=self._status == HTTPStatus.NOT_FOUND or problem.code in _STALE_READS,
                retry_after_s=self.retry_after_s,
            ) from error
        except (errors.Error, JoseError, OSError, ValueError, KeyError, TypeError) as error:
            self._client, status = None, self._status
            cause = f"unexpected response with status {status}" if status else str(error)
            raise CaFailure(
                f"cannot use the CA {self._settings.directory}: {cause or 'timed out'}",
                _SETTINGS_HINT,
                is_temporary=status != HTTPStatus.NOT_FOUND,
                may_be_stale=status == HTTPStatus.NOT_FOUND,
                retry_after_s=self.retry_after_s,
            ) from error

    def _connect(self) -> client.ClientV2:
        settings = self._settings
        self._transport = _Transport(settings.ca_pem)
        network = _Network(self._key, alg=ES256, user_agent=f"decube/{product_version()}")
        network.session.trust_env = False
        network.session.headers.clear()
        for scheme in ("http://", "https://"):
            network.session.mount(scheme, self._transport)
        acme = client.ClientV2(client.ClientV2.get_directory(settings.directory, network), network)
        try:
            # First without the external account, whose key some CAs accept only once.
            acme.query_registration(messages.RegistrationResource(body=messages.NewRegistration()))
        except messages.Error as error:
            # Others, such as HARICA and ZeroSSL, reject even a look-up without it.
            needs_binding = settings.eab_key_id and not self._is_unavailable
            if error.code != "accountDoesNotExist" and not needs_binding:
                raise
            registration = self._new_registration(acme.directory)
            try:
                acme.new_account(registration)
            except errors.ConflictError as exists:
                network.account = messages.RegistrationResource(
                    body=registration, uri=exists.location
                )
        return acme

    def _new_registration(self, directory: messages.Directory) -> messages.NewRegistration:
        settings, binding = self._settings, None
        if settings.eab_key_id:
            binding = messages.ExternalAccountBinding.from_data(
                self._key.public_key(), settings.eab_key_id, settings.eab_hmac_key, directory
            )
        return messages.NewRegistration.from_data(
            email=settings.email or None,
            terms_of_service_agreed=bool(settings.terms_agreed_at),
            external_account_binding=binding,
        )


def _read_open_authorizations(acme: client.ClientV2, order: _Order) -> list[_Authorization]:
    """Return the authorizations that are not valid yet. Raises `CaFailure` if one never will be."""
    found = [_decode(_post(acme, url), _Authorization) for url in order.authorizations or ()]
    unproven = [authorization for authorization in found if authorization.status != "valid"]
    ended = next((auth.status for auth in unproven if auth.status != "pending"), "")
    if order.status == "invalid" or ended:
        if cause := _first_problem(unproven) or order.error:
            raise cause.as_failure()
        raise CaFailure(f"the CA has ended the order as {ended or order.status}", _SETTINGS_HINT)
    return unproven


def _first_problem(authorizations: Sequence[_Authorization]) -> _Problem | None:
    challenges = (item for auth in authorizations for item in auth.challenges or ())
    return next((challenge.error for challenge in challenges if challenge.error), None)


def _renewal_identifier(acme: client.ClientV2, chain: str) -> str:
    """Return the name of a certificate in `replaces` (RFC 9773, 4.1); "" if the CA has no ARI."""
    with suppress(KeyError, ValueError, x509.ExtensionNotFound):
        _ = acme.directory["renewalInfo"]
        leaf = x509.load_pem_x509_certificate(chain.encode())
        issuer = leaf.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value
        serial = leaf.serial_number.to_bytes(leaf.serial_number.bit_length() // 8 + 1, signed=True)
        if issuer.key_identifier:
            return f"{b64encode(issuer.key_identifier).decode()}.{b64encode(serial).decode()}"
    return ""


def _post(
    acme: client.ClientV2, url: str, fields: dict[str, Any] | None = None
) -> requests.Response:
    """Send a signed request. Without fields, it is a POST-as-GET."""
    payload = None if fields is None else _Payload(fields)
    return acme.net.post(url, payload, new_nonce_url=acme.directory["newNonce"])


def _decode[T](response: requests.Response, kind: type[T]) -> T:
    return msgspec.json.decode(response.content, type=kind)
