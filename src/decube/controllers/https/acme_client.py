"""Talks to an ACME CA with Certbot's library. Only an order or a renewal check imports it.

The library blocks, so each method runs in a thread, and none waits for the CA to make progress.
Its requests go through `send_request`, with the proxies and limits of all outside services.
"""

from __future__ import annotations

import asyncio
from contextlib import contextmanager
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final

import requests
from acme import challenges, client, crypto_util, errors, messages
from josepy.errors import Error as JoseError
from josepy.jwa import ES256
from josepy.jwk import JWKEC
from requests.adapters import BaseAdapter
from typing_extensions import override

from decube.controllers.https.records import CaFailure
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
        except (ValueError, TypeError):
            return 0.0

    def create_order(self, key_pem: str, hosts: Sequence[str]) -> str:
        """Return the URL of a new order."""
        with self._session() as acme:
            return str(acme.new_order(crypto_util.make_csr(key_pem.encode(), list(hosts))).uri)

    def advance_order(self, url: str, key_pem: str, hosts: Sequence[str]) -> str:
        """Take an order's next step, whatever its state. Return the chain once it is issued."""
        with self._session() as acme:
            order = messages.Order.from_json(_fetch(acme, url).json())
            if order.status in (messages.STATUS_PENDING, messages.STATUS_INVALID):
                for authorization in order.authorizations:
                    self._respond_to_challenge(acme, authorization)
            if order.status == messages.STATUS_INVALID:
                raise order.error or CaFailure("the order has expired", _SETTINGS_HINT)
            if order.status == messages.STATUS_READY:
                csr = crypto_util.make_csr(key_pem.encode(), list(hosts))
                resource = messages.OrderResource(body=order, uri=url, csr_pem=csr)
                order = acme.begin_finalization(resource).body
            is_issued = order.status == messages.STATUS_VALID
            return _fetch(acme, order.certificate).text if is_issued else ""

    def renewal_time(self, chain: str) -> datetime | None:
        """Return a time in the window that the CA suggests (ARI); None if it has none."""
        with self._session() as acme:
            suggested, _ = acme.renewal_time(chain.encode())
            return suggested and suggested.astimezone(UTC)

    def _respond_to_challenge(self, acme: client.ClientV2, url: str) -> None:
        authorization = messages.Authorization.from_json(_fetch(acme, url).json())
        if authorization.status == messages.STATUS_VALID:
            return  # The CA remembers an earlier proof.
        for challenge in authorization.challenges:
            if isinstance(challenge.chall, challenges.HTTP01):
                if challenge.status == messages.STATUS_INVALID and challenge.error:
                    raise challenge.error
                if authorization.status == challenge.status == messages.STATUS_PENDING:
                    acme.answer_challenge(challenge, challenge.chall.response(self._key))
                return
        raise CaFailure("the CA does not offer HTTP-01", "use cert-manager for DNS-01")

    @contextmanager
    def _session(self) -> Iterator[client.ClientV2]:
        try:
            self._client = self._client or self._connect()
            yield self._client
        except messages.Error as error:
            self._client = None  # The CA may have lost the account.
            status = self._transport.status if self._transport else 0
            raise CaFailure(
                f"the CA reports {error.code or error.typ}: {error.detail}",
                _HINTS.get(error.code or "", _SETTINGS_HINT),
                is_temporary=status == HTTPStatus.TOO_MANY_REQUESTS or status >= 500,  # noqa: PLR2004
                retry_after_s=self.retry_after_s if status >= HTTPStatus.BAD_REQUEST else 0,
            ) from error
        except (errors.Error, JoseError, OSError, ValueError, KeyError, TypeError) as error:
            self._client = None
            status = self._transport.status if self._transport else 0
            cause = f"unexpected response with status {status}" if status else str(error)
            raise CaFailure(
                f"cannot use the CA {self._settings.directory}: {cause or 'timed out'}",
                _SETTINGS_HINT,
                is_temporary=status != HTTPStatus.NOT_FOUND,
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
            if error.code != "accountDoesNotExist":
                raise
            acme.new_account(self._new_registration(acme.directory))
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


def _fetch(acme: client.ClientV2, url: str) -> requests.Response:
    """Send a POST-as-GET request."""
    return acme.net.post(url, None, new_nonce_url=acme.directory["newNonce"])
