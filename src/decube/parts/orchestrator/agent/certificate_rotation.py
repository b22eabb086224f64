"""Keeps the client certificate of a running agent valid.

An agent that joined renews its own certificate. Any other gets its kubeconfig from elsewhere, as
the server's own agent does, and follows changes of that file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import structlog

from decube.client.kubernetes.kubeconfig import load_client_certificate, read_client_certificate
from decube.kit.certificates import facts_of, read_certificates
from decube.kit.errors import DecubeError, Unauthenticated
from decube.model.timestamps import rfc3339
from decube.parts.orchestrator.agent.bootstrap import REJOIN, renew

if TYPE_CHECKING:
    from pathlib import Path

    from decube.client.kubernetes.kubeconfig import ClientConfig
    from decube.kit.certificates import CertificateFacts
    from decube.kit.clock import Clock

_CHECK_S: Final = 5.0
_RENEWAL_PAUSE_S: Final = 60.0
"""Between two requests: if the clocks differ by months, each new certificate is due at once."""
_METRIC: Final = "decube_agent_certificate_not_after_timestamp_seconds"
_log = structlog.get_logger("decube.agent")


class Credentials:
    """The certificate in a kubeconfig. With `node`, it is that node's, which renews it."""

    def __init__(self, access: ClientConfig, file: Path, clock: Clock, *, node: str = "") -> None:
        """Read the file. Raises `Invalid`."""
        self._access = access
        self._file = file
        self._clock = clock
        self._node = node
        self._signature = self._look()
        self._certificate = self._load()

    async def run(self) -> None:
        """Check the file and the wall clock until cancelled."""
        while True:
            pause_s = _CHECK_S
            try:
                self.reload()
                if await self.renew_if_due():
                    pause_s = _RENEWAL_PAUSE_S
            except DecubeError as error:
                _log.error("the certificate cannot be renewed", error=self.explain(error).message)
                pause_s = _RENEWAL_PAUSE_S
            await self._clock.sleep(pause_s)

    async def renew_if_due(self) -> bool:
        """Renew a node's certificate in its last third. Raises `DecubeError`."""
        if not (self._node and self._certificate and self._certificate.is_due(self._clock.now())):
            return False
        await renew(self._access, self._node, self._file)
        self.reload()
        return True

    def reload(self) -> None:
        """Use the file if it has changed. Raises `Invalid`."""
        if (signature := self._look()) != self._signature:
            self._certificate, self._signature = self._load(), signature

    def explain(self, error: DecubeError) -> DecubeError:
        """Return an error that names an expired certificate as the cause, if there is one."""
        certificate, now = self._certificate, self._clock.now()
        if certificate is None or certificate.is_valid(now):
            return error
        remedy = REJOIN if self._node else "replace that file"
        return Unauthenticated(
            f"the certificate in {self._file} is valid from {rfc3339(certificate.not_before)} to "
            f"{rfc3339(certificate.not_after)}, and this machine's clock says {rfc3339(now)}: "
            f"if that is right, {remedy}"
        )

    def metrics(self) -> str:
        """Return the expiry in Prometheus' text format."""
        if self._certificate is None:
            return ""
        return f"# TYPE {_METRIC} gauge\n{_METRIC} {self._certificate.not_after.timestamp():.0f}\n"

    def _load(self) -> CertificateFacts | None:
        """Let new connections present the certificate of the file."""
        certificate, key = read_client_certificate(self._file)
        context = self._access.destination.context
        if context is None or not (certificate and key):
            return None
        load_client_certificate(context, certificate, key)
        return facts_of(read_certificates(certificate)[0])

    def _look(self) -> tuple[int, int] | None:
        try:
            found = self._file.stat()
        except OSError:
            return None
        return found.st_ino, found.st_mtime_ns
