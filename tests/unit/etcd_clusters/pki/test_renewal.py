"""Renewal of etcd's certificates after a failure, and at the end of the CA's validity."""

from __future__ import annotations

import asyncio
from datetime import timedelta
from typing import TYPE_CHECKING

import pytest
from tests.support.waiting import wait_until_asleep

from decube.etcd_clusters.options import CaOptions
from decube.etcd_clusters.pki.certificates import CA_VALIDITY, create_ca, renew_certificates
from decube.etcd_clusters.pki.renewal import CertificateRenewer
from decube.kit.clock import ManualClock, SystemClock
from decube.kit.errors import Invalid
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from pathlib import Path

NOW = SystemClock().now()
HOSTS = ("localhost",)


@pytest.mark.parametrize("expired_for", [timedelta(hours=1), timedelta(days=1)])
def test_an_expired_ca_signs_nothing(tmp_path: Path, expired_for: timedelta) -> None:
    """It issued expired certificates at first, and later failed with a traceback."""
    ca = create_ca(tmp_path, NOW - CA_VALIDITY - expired_for)
    with pytest.raises(Invalid, match=r"ca\.crt expired on .*: replace the CA"):
        renew_certificates(ca, HOSTS, NOW, force=True)


def test_a_certificate_that_ends_with_its_ca_is_not_renewed(tmp_path: Path) -> None:
    """In the CA's last hours, the manager issued all certificates every five seconds."""
    ca = create_ca(tmp_path, NOW - CA_VALIDITY + timedelta(hours=1))
    assert renew_certificates(ca, HOSTS, NOW)
    assert renew_certificates(ca, HOSTS, NOW) == []


async def test_the_warning_names_the_ca_whose_end_limits_the_certificates(tmp_path: Path) -> None:
    """Depending on the CA's file name, it asked to replace `client.crt`, which does not help."""
    ca = create_ca(tmp_path, NOW - CA_VALIDITY + timedelta(days=10))
    renew_certificates(ca, HOSTS, NOW)
    root = ca.certificate.rename(tmp_path / "root.crt")
    renewer = CertificateRenewer(CaOptions(certificate=root, key=None, hosts=HOSTS), SystemClock())
    await renewer.prepare()
    assert "replace the CA" in renewer.problem


async def test_a_failed_renewal_is_retried_soon(tmp_path: Path) -> None:
    """After one failure, the certificates stayed expired for twelve more hours."""
    ca, clock = create_ca(tmp_path, NOW), ManualClock(NOW)
    renew_certificates(ca, HOSTS, NOW - timedelta(days=400))
    renewer = CertificateRenewer(
        CaOptions(certificate=ca.certificate, key=ca.key, hosts=HOSTS), clock
    )
    with pytest.MonkeyPatch.context() as environment:
        environment.setenv("PYTHONHOME", str(tmp_path))  # The issuer process cannot start.
        await renewer.prepare()
    assert "cannot issue certificates" in renewer.problem
    task = asyncio.create_task(renewer.run())
    try:
        await wait_until_asleep(clock)
        await clock.advance(600)
        await wait_until_asleep(clock)
        assert renewer.problem == ""
    finally:
        await cancel_and_wait(task)
