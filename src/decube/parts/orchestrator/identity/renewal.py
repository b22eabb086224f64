"""Keeps the certificate of the API and the administrator's kubeconfig valid.

Every few seconds it compares them with the wall clock and with the names and addresses of the
machine, and issues again what does not fit. So it needs no schedule that a jump of the clock could
break. New connections use a new certificate; open ones continue.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import structlog
from prometheus_client.metrics_core import GaugeMetricFamily
from prometheus_client.registry import Collector

from decube.kit.certificates import facts_of, read_certificates
from decube.kit.own_address import own_addresses, own_host_names
from decube.parts.orchestrator.model.networks import API_ADDRESS
from decube.serving.certificate import ServerCertificate

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from prometheus_client.metrics_core import Metric

    from decube.kit.certificates import CertificateFacts
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.identity.files import IdentityFiles

_CHECK_S: Final = 5.0
_LOOPBACK: Final = ("localhost", "127.0.0.1", "::1")
_SERVICE: Final = (
    "kubernetes",
    "kubernetes.default",
    "kubernetes.default.svc",
    "kubernetes.default.svc.cluster.local",
    API_ADDRESS,
)
_log = structlog.get_logger("decube.kubernetes")


class CertificateRenewal(Collector):
    """The certificates that a server issues to itself. The listener uses `serving`."""

    def __init__(self, files: IdentityFiles, names: Sequence[str], clock: Clock) -> None:
        """Issue the API's certificate, also for `names`. Raises `OSError` and `Invalid`."""
        self._files = files
        self._names = names
        self._clock = clock
        self._address = ""
        self._administrator: CertificateFacts | None = None
        self._authority = facts_of(read_certificates(files.identity().authority.encode())[0])
        self._hosts, now = self._desired_hosts(), clock.now()
        self.serving = ServerCertificate(files.write_tls(self._hosts, now), now)

    def write_kubeconfig(self, address: str) -> None:
        """Write the administrator's access to the API at an address. Raises `OSError`."""
        self._address = address
        self._administrator = self._files.write_kubeconfig(address, self._clock.now())

    async def run(self) -> None:
        """Renew until cancelled. Raises `OSError`, and its supervisor then starts it again."""
        while True:
            await self._clock.sleep(_CHECK_S)
            await asyncio.to_thread(self.renew_if_due)

    def renew_if_due(self) -> None:
        """Issue what expires soon, is not valid yet, or lacks a name. Blocks for the disk."""
        hosts, now = self._desired_hosts(), self._clock.now()
        if self.serving.material.leaf.is_due(now) or not set(hosts) <= set(self._hosts):
            self._files.write_tls(hosts, now)
            self.serving.reload(now)
            self._hosts = hosts
            _log.info("the certificate of the Kubernetes API is renewed", hosts=hosts)
        administrator = self._administrator
        if administrator and (administrator.is_due(now) or not self._files.kubeconfig.exists()):
            self.write_kubeconfig(self._address)
            _log.info("the kubeconfig is renewed", kubeconfig=str(self._files.kubeconfig))

    def collect(self) -> Iterator[Metric]:
        """Return the expiries. That of the API is with those of the other listeners."""
        family = GaugeMetricFamily(
            "decube_kubernetes_certificate_not_after_timestamp_seconds",
            "Expiry of a certificate of the orchestrator",
            labels=["role"],
        )
        family.add_metric(["authority"], self._authority.not_after.timestamp())
        if self._administrator is not None:
            family.add_metric(["administrator"], self._administrator.not_after.timestamp())
        yield family

    def _desired_hosts(self) -> tuple[str, ...]:
        hosts = (*_LOOPBACK, *_SERVICE, *self._names, *own_host_names(), *own_addresses())
        # Certificates have only ASCII names, and a machine can have any.
        return tuple(dict.fromkeys(host for host in hosts if host and host.isascii()))
