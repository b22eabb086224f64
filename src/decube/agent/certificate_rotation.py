"""Rotates the client certificate of a running agent.

An agent that joined with a token renews its own certificate. Any other agent, such as the one in a
server, is given a kubeconfig and reloads it when it changes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import structlog

from decube.agent.bootstrap import (
    REJOIN_HINT,
    adopt_cas,
    renew_node_client_certificate,
    roll_back_client_certificate,
)
from decube.agent.node_state.problems import NETWORK_DEGRADED, NodeProblemType
from decube.client.kubernetes.kubeconfig import (
    load_client_config,
    read_client_certificate,
    read_cluster,
)
from decube.client.servers import split_cas
from decube.kit.crypto.pem import load_pem_pair
from decube.kit.crypto.summary import summarize_certificate
from decube.kit.crypto.trust import ReplaceableContext
from decube.kit.errors import DecubeError, Unauthenticated, Unavailable
from decube.kit.files import file_signature
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from pathlib import Path

    from decube.agent.node_state.problems import NodeProblemTracker
    from decube.client.kubernetes.kubeconfig import ClientConfig
    from decube.kit.clock import Clock
    from decube.kit.crypto.summary import ValidityPeriod
    from decube.model.joining import TrustedCas

_CHECK_INTERVAL_S: Final = 5.0
_RENEWAL_INTERVAL_S_MIN: Final = 60.0
"""The minimum time between renewals: with a badly skewed clock, each new certificate is due."""
_EXPIRY_METRIC: Final = "decube_agent_certificate_not_after_timestamp_seconds"
_CERTIFICATE_NOT_VALID: Final = NodeProblemType(NETWORK_DEGRADED, "CertificateNotValid")
_RENEWAL_FAILED: Final = NodeProblemType(NETWORK_DEGRADED, "CertificateRenewalFailed")
_log = structlog.get_logger("decube.agent")


def with_replaceable_tls(config: ClientConfig) -> ClientConfig:
    """Return a configuration in which a `ClientCertificateManager` can also replace the CAs."""
    if (context := config.destination.context) is None:
        return config
    destination = config.destination._replace(context=ReplaceableContext(context))
    return config._replace(destination=destination)


class ClientCertificateManager:
    """Reloads the client certificate of a kubeconfig, and renews it if a `node` name is given."""

    def __init__(self, config: ClientConfig, file: Path, clock: Clock, *, node: str = "") -> None:
        """Read the file. Raises `Invalid`."""
        self._config = config
        self._file = file
        self._clock = clock
        self._node = node
        self._file_version = file_signature(self._file)
        self._validity = self._load_client_certificate()

    async def run(self, problems: NodeProblemTracker) -> None:
        """Reload and renew the certificate until cancelled."""
        next_renewal_s = 0.0
        while True:
            now_s = self._clock.monotonic_s()
            try:
                self.reload_certificate_if_changed()
                self.fall_back_to_previous_certificate()
                if now_s >= next_renewal_s and await self.renew_if_due():
                    next_renewal_s = now_s + _RENEWAL_INTERVAL_S_MIN
                if not self._is_renewal_due():
                    problems.clear(_RENEWAL_FAILED)
            except DecubeError as error:
                if now_s >= next_renewal_s:
                    cause = self.explain_certificate_error(error).message
                    problems.report(_RENEWAL_FAILED, f"the certificate cannot be renewed: {cause}")
                    next_renewal_s = now_s + _RENEWAL_INTERVAL_S_MIN
            self._report_if_clock_outside_cert_validity(problems)
            await self._clock.sleep(_CHECK_INTERVAL_S)

    def _report_if_clock_outside_cert_validity(self, problems: NodeProblemTracker) -> None:
        """Report in a Node condition that the clock is outside the certificate's validity."""
        validity = self._validity
        if validity is None or validity.is_valid(self._clock.now()):
            problems.clear(_CERTIFICATE_NOT_VALID)
            return
        problems.report(
            _CERTIFICATE_NOT_VALID,
            f"new connections to the server may fail: this machine's clock is not between "
            f"{rfc3339(validity.not_before)} and {rfc3339(validity.not_after)}, when its "
            "certificate is valid",
        )

    @property
    def has_expired(self) -> bool:
        """Whether the client certificate has expired, as opposed to not being valid yet."""
        return self._validity is not None and self._validity.not_after <= self._clock.now()

    def fall_back_to_previous_certificate(self) -> None:
        """Use the previous certificate if it is valid now but the current one is not.

        Raises `Invalid`.
        """
        now = self._clock.now()
        if not self._node or self._validity is None or self._validity.is_valid(now):
            return
        if roll_back_client_certificate(self._node, self._file, now):
            _log.warning("the clock has jumped: the node uses its other certificate")
            self.reload_certificate_if_changed()

    def _is_renewal_due(self) -> bool:
        validity = self._validity
        return bool(self._node and validity and validity.needs_renewal(self._clock.now()))

    async def renew_if_due(self) -> bool:
        """Renew a node's certificate in the last third of its lifetime. Raises `DecubeError`."""
        if not self._is_renewal_due():
            return False
        await renew_node_client_certificate(self._config, self._node, self._file)
        self.reload_certificate_if_changed()
        return True

    async def use_cas(self, cas: TrustedCas) -> None:
        """Connect with the CAs of a rotation's phase from now on. Raises `DecubeError`."""
        if self._node:
            await adopt_cas(self._config, self._node, self._file, cas)
        elif not split_cas(cas.bundle).keys() <= split_cas(read_cluster(self._file)[1]).keys():
            raise Unavailable(f"{self._file} lacks the cluster's new CA: replace that file")
        self.reload_certificate_if_changed()
        if failover := self._config.destination.failover:
            failover.abort_streams()  # Watches would keep the old certificate until it is rejected.

    def reload_certificate_if_changed(self) -> None:
        """Reload the kubeconfig if it has changed. Raises `Invalid`."""
        if (version := file_signature(self._file)) != self._file_version:
            self._validity, self._file_version = self._load_client_certificate(), version

    def explain_certificate_error(self, error: DecubeError) -> DecubeError:
        """Return `error`, or a clearer one if the certificate is expired or not valid yet."""
        validity, now = self._validity, self._clock.now()
        if validity is None or validity.is_valid(now):
            return error
        remedy = REJOIN_HINT if self._node else "replace that file"
        return Unauthenticated(
            f"the certificate in {self._file} is valid from {rfc3339(validity.not_before)} to "
            f"{rfc3339(validity.not_after)}, and this machine's clock says {rfc3339(now)}: "
            f"if that is right, {remedy}"
        )

    def format_expiry_metric(self) -> str:
        """Return the client certificate's expiry time as a Prometheus metric in text format."""
        if self._validity is None:
            return ""
        expiry_s = self._validity.not_after.timestamp()
        return f"# TYPE {_EXPIRY_METRIC} gauge\n{_EXPIRY_METRIC} {expiry_s:.0f}\n"

    def _load_client_certificate(self) -> ValidityPeriod | None:
        """Load the kubeconfig's certificate for new connections, and return its validity."""
        certificate, key = read_client_certificate(self._file)
        context = self._config.destination.context
        if context is None or not (certificate and key):
            return None
        if not isinstance(context, ReplaceableContext):
            load_pem_pair(context, certificate, key)
        elif reloaded := load_client_config(self._file).destination.context:
            context.replace(reloaded)
        return summarize_certificate(certificate).validity
