"""Reloads the listeners' certificates, and warns before one expires.

The files are checked every `security.reload_interval`. New connections use a new pair, and open
connections continue. An invalid pair is logged once, and the old one stays in use. A warning is
logged daily and at each start from 14 days before a certificate expires, and an error afterwards.
"""

from __future__ import annotations

import asyncio
from datetime import timedelta
from typing import TYPE_CHECKING, Final

import structlog
from prometheus_client import Counter
from prometheus_client.metrics_core import GaugeMetricFamily
from prometheus_client.registry import Collector

from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import Invalid
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from prometheus_client import CollectorRegistry
    from prometheus_client.metrics_core import Metric

    from decube.config.listeners import ListenerName
    from decube.serving.certificate import ServerCertificate

# Clients of these listeners often use gRPC's C core, for example Python's grpcio.
GRPC_LISTENERS: Final = ("grpc", "etcd")
WARN_BEFORE: Final = timedelta(days=14)
REPEAT_S: Final = 24 * 60 * 60.0

_log = structlog.get_logger("decube.tls")
_SYSTEM_CLOCK: Final = SystemClock()


class CertificateWatch:
    """Watches the certificates of a server; `run` until cancelled."""

    def __init__(
        self,
        certificates: Mapping[ListenerName, ServerCertificate],
        interval_s: float,
        metrics: CollectorRegistry,
        clock: Clock = _SYSTEM_CLOCK,
    ) -> None:
        self._interval_s = interval_s
        self._clock = clock
        # The listeners that use each certificate.
        self._listeners: dict[ServerCertificate, list[ListenerName]] = {}
        for name, certificate in certificates.items():
            self._listeners.setdefault(certificate, []).append(name)
        # Whether the last message about each said that it has expired, and the message's time.
        self._logged: dict[ServerCertificate, tuple[bool, float]] = {}
        # Certificates whose key was checked since they were read.
        self._key_checked: set[ServerCertificate] = set()
        metrics.register(_ExpiryCollector(certificates))
        self._reload_failures = Counter(
            "decube_tls_reload_failures",
            "New certificates that were rejected because they are invalid",
            registry=metrics,
        )

    async def run(self) -> None:
        """Periodically reload changed certificate files, and warn about their expiry."""
        while True:
            # Listeners with the same certificate can trust different CAs.
            errors: dict[str, list[ListenerName]] = {}
            for certificate, listeners in self._listeners.items():
                if reason := await self._reload_certificate(certificate):
                    errors.setdefault(reason, []).extend(listeners)
                self._warn_about_key_type(certificate)
                self._log_certificate_expiry(certificate)
            for reason, affected in errors.items():
                _log.error(
                    "the new certificate is rejected, the old one stays",
                    reason=reason,
                    listeners=affected,
                )
            await self._clock.sleep(self._interval_s)

    async def _reload_certificate(self, certificate: ServerCertificate) -> str:
        """Reload a changed certificate. Return why it is invalid, or ""."""
        try:
            # In a thread, because the files may be on a network.
            replaced = await asyncio.to_thread(certificate.refresh, self._clock.now())
        except Invalid as error:
            self._reload_failures.inc()
            return error.message
        if replaced:
            self._logged.pop(certificate, None)
            self._key_checked.discard(certificate)
            leaf = certificate.material.leaf
            _log.info(
                "certificate reloaded",
                subject=leaf.subject,
                not_after=rfc3339(certificate.material.not_after),
                listeners=self._listeners[certificate],
            )
        return ""

    def _warn_about_key_type(self, certificate: ServerCertificate) -> None:
        """Warn once about a key type that gRPC's C core does not support."""
        if certificate in self._key_checked:
            return
        self._key_checked.add(certificate)
        affected = [name for name in self._listeners[certificate] if name in GRPC_LISTENERS]
        if affected and certificate.material.leaf.key in ("Ed25519", "Ed448"):
            _log.warning(
                "grpcio clients cannot connect to a certificate with this key: use ECDSA or RSA",
                key=certificate.material.leaf.key,
                file=str(certificate.tls.certificate.path),
                listeners=affected,
            )

    def _log_certificate_expiry(self, certificate: ServerCertificate) -> None:
        remaining = certificate.material.not_after - self._clock.now()
        if remaining > WARN_BEFORE:
            return
        expired = remaining <= timedelta(0)
        now_s = self._clock.monotonic_s()
        logged = self._logged.get(certificate)
        if logged is not None and logged[0] == expired and now_s - logged[1] < REPEAT_S:
            return
        self._logged[certificate] = (expired, now_s)
        fields = {
            "subject": certificate.material.leaf.subject,
            "not_after": rfc3339(certificate.material.not_after),
            "file": str(certificate.tls.certificate.path),
            "listeners": self._listeners[certificate],
        }
        if expired:
            _log.error("the certificate has expired: clients reject it", **fields)
        else:
            _log.warning("the certificate expires soon", days_left=remaining.days, **fields)


class _ExpiryCollector(Collector):
    """The expiry of each listener's certificate, read at each scrape."""

    def __init__(self, certificates: Mapping[ListenerName, ServerCertificate]) -> None:
        self._certificates = certificates

    def collect(self) -> Iterator[Metric]:
        """Return the Prometheus gauges with the expiry times of certificates and client CAs."""
        chains = GaugeMetricFamily(
            "decube_tls_certificate_not_after_timestamp_seconds",
            "First expiry of a certificate in a listener's chain",
            labels=["listener"],
        )
        client_cas = GaugeMetricFamily(
            "decube_tls_client_ca_not_after_timestamp_seconds",
            "First expiry among the CAs of a listener's clients",
            labels=["listener"],
        )
        for name, certificate in self._certificates.items():
            material = certificate.material
            chains.add_metric([name], material.not_after.timestamp())
            if material.ca_not_after is not None:
                client_cas.add_metric([name], material.ca_not_after.timestamp())
        yield from (chains, client_cas)
