"""Finds certificates that are unusable, or that nothing has renewed in time. It reads files."""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING, Final, Literal

from decube.config.listeners import LISTENERS, listener_tls_settings, listeners_without_tls_files
from decube.kit.crypto.certificates import certificate_info, read_certificates
from decube.kit.errors import Invalid
from decube.model.problems import Problem
from decube.serving.certificate import load_certificate

if TYPE_CHECKING:
    from datetime import datetime
    from pathlib import Path

    from decube.config.settings import Settings
    from decube.kit.crypto.certificates import CertificateInfo

_WARNING_TIME: Final = timedelta(days=30)
_CLOCK_STEP: Final = "correct the clock of this machine or of the server"
_RESTART_STEP: Final = "the server renews it: check the clock, and restart the server"
_ISSUE_STEP: Final = "issue a new one: `decube certs issue --name NAME --host HOST`"


class CertificateInspection:
    """Collects the `certificates` that it was given, and their `problems`."""

    def __init__(self, now: datetime) -> None:
        self._now = now
        self.certificates: list[CertificateInfo] = []
        self.problems: list[Problem] = []

    def add_issued(self, data_directory: Path) -> None:
        """Inspect the certificates that a server has issued for itself. Raises `OSError`."""
        for pattern in ("kubernetes/*.crt", "cluster/**/*.crt"):
            for file in sorted(data_directory.glob(pattern)):
                self.add_pem(str(file), file.read_bytes(), _RESTART_STEP)

    def add_configured(self, settings: Settings) -> None:
        """Inspect the certificate chains of the listeners."""
        unused = listeners_without_tls_files(settings)
        configured = (
            listener_tls_settings(settings, name) for name in LISTENERS if name not in unused
        )
        for tls in dict.fromkeys(filter(None, configured)):
            title = str(tls.certificate.path)
            try:
                self.add_pem(title, load_certificate(tls, self._now).certificate_pem, _ISSUE_STEP)
            except Invalid as error:
                self._report(title, "error", "Unusable", error.message, _ISSUE_STEP)

    def add_pem(self, title: str, pem: bytes, step: str) -> None:
        """Inspect all certificates of a PEM text. `step` says how to replace them."""
        try:
            infos = [*map(certificate_info, read_certificates(pem))]
        except ValueError as error:
            self._report(title, "error", "Unusable", f"{title}: {error}", step)
            return
        self.certificates += infos
        for info in infos:
            self._check_validity(title, info, step)

    def _check_validity(self, title: str, info: CertificateInfo, step: str) -> None:
        now, end = self._now, f"{info.not_after:%Y-%m-%d}"
        if now < info.not_before:
            message = f"{title} is not valid before {info.not_before:%Y-%m-%d %H:%M} UTC"
            self._report(title, "error", "NotYetValid", message, _CLOCK_STEP)
        elif not info.is_valid(now):
            self._report(title, "error", "Expired", f"{title} expired on {end}", step)
        elif info.needs_renewal(now) and info.time_left(now) < _WARNING_TIME:
            self._report(title, "warning", "Expiring", f"{title} expires on {end}", step)

    def _report(
        self,
        title: str,
        severity: Literal["error", "warning"],
        reason: str,
        message: str,
        step: str,
    ) -> None:
        problem = Problem(
            kind="Certificate",
            resource="certificates",
            name=title.rpartition("/")[2],
            severity=severity,
            reason=reason,
            message=message,
            next_step=step,
        )
        if problem not in self.problems:  # Listeners share files.
            self.problems.append(problem)
