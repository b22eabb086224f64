"""Renews this machine's certificates if it has the CA's key, and otherwise reports their expiry.

etcd reloads certificates for each connection. It reads the trusted CAs only at its start, so
`RollingRestarter` restarts it when they change.
"""

from __future__ import annotations

import os
from datetime import timedelta
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.etcd_clusters.pki.certificates import REPLACE_CA, ROLES, files_of
from decube.etcd_clusters.pki.expiry import expiry_of
from decube.etcd_clusters.pki.issuer import IssueRequest, IssueResponse
from decube.etcd_clusters.process.child_process import run
from decube.kit.errors import Invalid
from decube.kit.files import FileSignature, file_signature
from decube.kit.presence import path_exists
from decube.kit.process.installed_package import installed_package
from decube.kit.process.interpreter import python_command

if TYPE_CHECKING:
    from pathlib import Path

    from decube.etcd_clusters.options import CaOptions
    from decube.kit.clock import Clock

_POLL_S: Final = 5.0
_RENEWAL_INTERVAL: Final = timedelta(hours=12)
_RETRY_INTERVAL: Final = timedelta(minutes=5)
_WARNING_PERIOD: Final = timedelta(days=30)
_RESPONSE_BYTES_MAX: Final = 1 << 16
_log = structlog.get_logger("decube.cluster")


class CertificateRenewer:
    """Keeps this machine's certificates valid. `problem` is set if an administrator must act."""

    def __init__(self, ca: CaOptions | None, clock: Clock) -> None:
        self._ca = ca
        self._clock = clock
        self._last_signatures: tuple[FileSignature, ...] = ()
        self._renewed_at = clock.now()
        self._interval = _RENEWAL_INTERVAL
        self.problem = ""

    async def prepare(self) -> None:
        """Issue missing certificates before etcd starts. Raises `Invalid` if that is impossible."""
        if self._ca is None:
            return
        if not self._missing_certificate_files(self._ca) and not self._expiry_warning(self._ca):
            # Do not delay a restart: `run` checks the certificates more thoroughly.
            return
        await self._renew_certificates(self._ca)
        if missing := self._missing_certificate_files(self._ca):
            raise Invalid(
                self.problem or f"{missing[0]} is missing, and this machine has no key of the CA",
                field="caCert",
                hint="`decube cluster certs generate` makes certificates where the key is",
            )

    async def run(self) -> None:
        """Renew twice a day, and after a failure, a file change or a clock jump."""
        while self._ca is not None:
            await self._clock.sleep(_POLL_S)
            is_due = not timedelta(0) <= self._clock.now() - self._renewed_at <= self._interval
            if is_due or self._file_signatures(self._ca) != self._last_signatures:
                await self._renew_certificates(self._ca)

    def _missing_certificate_files(self, ca: CaOptions) -> list[Path]:
        return [path for path in self._certificate_paths(ca) if not path_exists(path)]

    async def _renew_certificates(self, ca: CaOptions) -> None:
        problem, self._renewed_at = "", self._clock.now()
        # Record it first, so that files that change during the renewal are checked again.
        self._last_signatures = self._file_signatures(ca)
        if ca.key is not None:
            request = IssueRequest(
                certificate=str(ca.certificate),
                key=str(ca.key),
                hosts=ca.hosts,
            )
            problem = await self._run_issuer_process(request)
        self._interval = _RETRY_INTERVAL if problem else _RENEWAL_INTERVAL
        problem = problem or self._expiry_warning(ca)
        if problem and problem != self.problem:
            _log.error("the certificates need attention", problem=problem)
        self.problem = problem

    async def _run_issuer_process(self, request: IssueRequest) -> str:
        """Run the issuer process. Return its error message, "" on success."""
        argument = msgspec.json.encode(request).decode()
        # -P: the current directory contains no modules.
        command = python_command("-m", f"{__package__}.issuer", argument)
        try:
            result = await run(command, os.environ, output_bytes_max=_RESPONSE_BYTES_MAX)
            response = msgspec.json.decode(result.output, type=IssueResponse)
        except OSError as error:
            return f"cannot issue certificates: {error}"
        except msgspec.DecodeError:
            return installed_package().explain(f"cannot issue certificates: {result.reason}")
        if response.renewed:
            _log.info("issued certificates", files=", ".join(response.renewed))
        return response.problem

    def _expiry_warning(self, ca: CaOptions) -> str:
        """Return a warning about the first certificate that expires soon, or ""."""
        expiries = [
            (expires, path)
            for path in (ca.certificate, *self._certificate_paths(ca))
            if (expires := expiry_of(path)) is not None
        ]
        if not expiries:
            return ""
        # The CA is first, and so wins against the certificates that end with it.
        expires, path = min(expiries, key=lambda expiry: expiry[0])
        if expires - self._clock.now() > _WARNING_PERIOD:
            return ""
        if path == ca.certificate:
            return f"{path} expires on {expires:%F}: {REPLACE_CA}"
        return f"{path} expires on {expires:%F}: replace it, and etcd uses the new one at once"

    def _certificate_paths(self, ca: CaOptions) -> list[Path]:
        directory = ca.certificate.parent
        return [path for role in ROLES for path in files_of(directory, role)]

    def _file_signatures(self, ca: CaOptions) -> tuple[FileSignature, ...]:
        paths = [ca.certificate, *self._certificate_paths(ca)]
        if ca.key is not None:
            paths.append(ca.key)
        return tuple(map(file_signature, paths))
