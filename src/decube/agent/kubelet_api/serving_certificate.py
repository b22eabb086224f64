"""The TLS certificate of the kubelet API, which an API server signs when it is first needed.

It is kept only in memory, and replaced when it is due or the node's addresses change.
"""

from __future__ import annotations

import asyncio
import ssl
from typing import TYPE_CHECKING, Final, NamedTuple

import structlog

from decube.kit.crypto.pem import load_pem_pair
from decube.kit.crypto.signing_request import create_signing_request
from decube.kit.crypto.summary import summarize_certificate
from decube.kit.errors import DecubeError, Unavailable

if TYPE_CHECKING:
    from decube.agent.pods.context import PodWorkerDependencies
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.crypto.summary import ValidityPeriod

_PATH: Final = "/decube/v1/kubelet-certificates"
_REQUEST_S_MAX: Final = 5.0
_RETRY_S: Final = 10.0
"""Anybody can connect to the port, so that must not cause more requests than this allows."""
_log = structlog.get_logger("decube.agent")


class _ServingCertificate(NamedTuple):
    context: ssl.SSLContext
    validity: ValidityPeriod
    addresses: tuple[str, ...]


class ServingCertificateManager:
    """Requests and renews the TLS serving certificate of the kubelet API (port 10250)."""

    def __init__(self, api: KubernetesClient, node: PodWorkerDependencies) -> None:
        self._api = api.with_timeout(_REQUEST_S_MAX)
        self._node = node
        self._lock = asyncio.Lock()
        self._private_key = ""
        self._current: _ServingCertificate | None = None
        self._next_request_s = 0.0

    async def ensure_tls_context(self) -> ssl.SSLContext:
        """Return the server's TLS context. Raises `Unavailable` without a certificate."""
        async with self._lock:
            if (
                self._needs_new_certificate()
                and self._node.clock.monotonic_s() >= self._next_request_s
            ):
                try:
                    self._current = await self._request_certificate()
                except DecubeError as error:
                    self._report_certificate_failure(error)
                self._next_request_s = self._node.clock.monotonic_s() + _RETRY_S
        if self._current is None:
            raise Unavailable("the kubelet API has no certificate")
        return self._current.context

    def invalidate(self) -> None:
        """Request a new certificate for the next connection, because the CAs have changed."""
        if self._current is not None:
            self._current, self._next_request_s = self._current._replace(addresses=()), 0.0

    def _needs_new_certificate(self) -> bool:
        return (
            self._current is None
            or self._current.validity.needs_renewal(self._node.clock.now())
            or self._current.addresses != self._node.addresses.all_addresses
        )

    async def _request_certificate(self) -> _ServingCertificate:
        key = await create_signing_request(self._private_key)
        self._private_key, addresses = key.private_key, self._node.addresses.all_addresses
        body = {"node": self._node.name, "request": key.request, "addresses": addresses}
        issued = await self._api.call("POST", _PATH, body)
        certificate = issued["certificate"].encode()
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        load_pem_pair(context, certificate, key.private_key.encode())
        context.load_verify_locations(cadata=issued["ca"])
        context.verify_mode = ssl.CERT_OPTIONAL
        return _ServingCertificate(context, summarize_certificate(certificate).validity, addresses)

    def _report_certificate_failure(self, error: DecubeError) -> None:
        _log.warning("cannot get a certificate for the kubelet API", error=error.message)
        message = f"cannot get a certificate for the kubelet API: {error.message}"
        self._node.events.record_node_event("KubeletCertificateFailed", message, is_warning=True)
