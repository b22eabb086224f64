"""Checks of the certificates in this machine's files, which work while no server runs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.agent.bootstrap import REJOIN_HINT
from decube.client.kubernetes.kubeconfig import read_client_certificate
from decube.daemon.problems.certificates import CertificateInspection
from decube.doctor.findings import Check, Result, ok_unless, result_of
from decube.kit.clock import SystemClock
from decube.kit.text import count_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.doctor.target import Target


def check_expiry(target: Target) -> Iterator[Result]:
    """Report certificates that are unusable, or that nothing has renewed in time."""
    now = SystemClock().now()
    inspection = CertificateInspection(now)
    if target.server is not None:
        inspection.add_issued(target.server.directory)
    if (kubeconfig := target.agent_kubeconfig) is not None:
        pem, _ = read_client_certificate(kubeconfig)
        inspection.add_pem(f"the certificate in {kubeconfig}", pem, REJOIN_HINT)
    if target.installation is not None and "executor" in target.installation.roles:
        file = target.layout.executor_ca
        inspection.add_pem(str(file), file.read_bytes(), "repeat `decube join` with a new token")
    if target.settings is not None:
        inspection.add_configured(target.settings)
    if inspection.certificates or inspection.problems:
        first = min((info.not_after for info in inspection.certificates), default=now)
        count = count_of(len(inspection.certificates), "certificate")
        fine = f"{count}, valid until {first:%Y-%m-%d} or later"
        yield from ok_unless(map(result_of, inspection.problems), fine)


CHECKS: Final = (
    Check("certificates/expiry", check_expiry, lambda target: not target.is_restricted),
)
