"""Renews the API's serving certificate and the admin kubeconfig.

Every few seconds it checks them against the wall clock and the machine's names and addresses, and
reissues them if needed. Polling cannot be broken by a clock jump, unlike a schedule. New
connections use the new certificate; open ones continue.
"""

from __future__ import annotations

import asyncio
import threading
from typing import TYPE_CHECKING, Final

import structlog
from prometheus_client.metrics_core import GaugeMetricFamily
from prometheus_client.registry import Collector

from decube.kit.crypto.certificates import certificate_info, read_certificates
from decube.kit.net.local_addresses import own_addresses, own_host_names
from decube.model.cluster_networks import DEFAULT_NETWORKS, ClusterNetworks
from decube.serving.certificate import ServerCertificate

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from prometheus_client.metrics_core import Metric

    from decube.apiserver.identity.files import CredentialFileWriter
    from decube.kit.clock import Clock
    from decube.kit.crypto.certificates import CertificateInfo

_CHECK_S: Final = 5.0
_LOOPBACK: Final = ("localhost", "127.0.0.1", "::1")
_SERVICE_HOSTS: Final = (
    "kubernetes",
    "kubernetes.default",
    "kubernetes.default.svc",
    DEFAULT_NETWORKS.api_name,  # The issuer of tokens has this name in every domain.
)
_log = structlog.get_logger("decube.kubernetes")


class CertificateRenewer(Collector):
    """Renews the API server's serving certificate and admin kubeconfig before they expire."""

    def __init__(
        self,
        files: CredentialFileWriter,
        names: Sequence[str],
        clock: Clock,
        networks: ClusterNetworks = DEFAULT_NETWORKS,
    ) -> None:
        """Issue the serving certificate, with extra SANs `names`. Raises `OSError`, `Invalid`."""
        self._files = files
        self._names = (networks.api_name, networks.api_address, *names)
        self._clock = clock
        self._lock = threading.Lock()
        self._address = ""
        self._administrator: CertificateInfo | None = None
        self._ca = certificate_info(read_certificates(files.identity.ca_pem.encode())[0])
        self._cas = files.identity.versions("ca")
        self._hosts, now = self._serving_certificate_hosts(), clock.now()
        self.serving = ServerCertificate(files.write_serving_certificate(self._hosts, now), now)

    def write_kubeconfig(self, address: str) -> None:
        """Write the admin kubeconfig for the API at an address. Raises `OSError`."""
        self._address = address
        self._administrator = self._files.write_kubeconfig(address, self._clock.now())

    async def run(self) -> None:
        """Renew the serving and admin certificates when due, until cancelled. Raises `OSError`."""
        while True:
            await self._clock.sleep(_CHECK_S)
            await asyncio.to_thread(self.renew_if_due)

    def renew_if_due(self) -> None:
        """Reissue certificates that expire soon, lack a host name, or have an old CA. Blocks."""
        with self._lock:
            self._renew_if_due_locked()

    def _renew_if_due_locked(self) -> None:
        hosts, now = self._serving_certificate_hosts(), self._clock.now()
        cas = self._files.identity.versions("ca")
        has_new_cas = cas != self._cas
        is_due = self.serving.material.leaf.needs_renewal(now) or not set(hosts) <= set(self._hosts)
        if is_due or has_new_cas:
            self._files.write_serving_certificate(hosts, now)
            self.serving.reload(now)
            self._hosts = hosts
            _log.info("the certificate of the Kubernetes API is renewed", hosts=hosts)
        administrator = self._administrator
        if administrator and (
            has_new_cas or administrator.needs_renewal(now) or not self._files.kubeconfig.exists()
        ):
            self.write_kubeconfig(self._address)
            _log.info("the kubeconfig is renewed", kubeconfig=str(self._files.kubeconfig))
        self._cas = cas

    def collect(self) -> Iterator[Metric]:
        """Yield the expiry times of the CA and the admin certificate as a Prometheus metric."""
        family = GaugeMetricFamily(
            "decube_kubernetes_certificate_not_after_timestamp_seconds",
            "Expiry of a certificate of the orchestrator",
            labels=["role"],
        )
        family.add_metric(["authority"], self._ca.not_after.timestamp())
        if self._administrator is not None:
            family.add_metric(["administrator"], self._administrator.not_after.timestamp())
        yield family

    def _serving_certificate_hosts(self) -> tuple[str, ...]:
        hosts = (*_LOOPBACK, *_SERVICE_HOSTS, *self._names, *own_host_names(), *own_addresses())
        # Certificates have only ASCII names, and a machine can have any.
        return tuple(dict.fromkeys(host for host in hosts if host and host.isascii()))
