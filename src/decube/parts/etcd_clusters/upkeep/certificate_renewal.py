"""Keeps the certificates of this machine valid, if it has the CA's key, or reports their expiry.

etcd reads them again for each connection. It reads the CAs only at its start, so `Restarting`
restarts it when they change.
"""

from __future__ import annotations

import os
import sys
from datetime import timedelta
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.kit.errors import Invalid
from decube.parts.etcd_clusters.certificate_expiry import expiry_of
from decube.parts.etcd_clusters.certificates import ROLES, files_of
from decube.parts.etcd_clusters.discovery.child_process import run
from decube.parts.etcd_clusters.upkeep.certificate_messages import Issued, Request

if TYPE_CHECKING:
    from pathlib import Path

    from decube.kit.clock import Clock
    from decube.parts.etcd_clusters.options import AuthorityOptions
    from decube.parts.etcd_clusters.upkeep.state import ClusterState

_LOOK_S: Final = 5.0
_RENEWAL: Final = timedelta(hours=12)
_REPORTED: Final = timedelta(days=30)
_ANSWER_BYTES_MAX: Final = 1 << 16
_log = structlog.get_logger("decube.cluster")


class CertificateRenewal:
    """The certificates of one machine. `problem` is what an administrator must do."""

    def __init__(self, authority: AuthorityOptions | None, clock: Clock) -> None:
        self._authority = authority
        self._clock = clock
        self._seen: tuple[int, ...] = ()
        self._renewed_at = clock.now()
        self.problem = ""

    async def prepare(self) -> None:
        """Create what is missing before etcd starts. Raises `Invalid` if that is impossible."""
        if self._authority is None:
            return
        if not self._missing(self._authority) and not self._expiring(self._authority):
            # A restart must not wait: `run` looks closer.
            return
        await self._renew(self._authority)
        if missing := self._missing(self._authority):
            raise Invalid(
                self.problem or f"{missing[0]} is missing, and this machine has no key of the CA",
                field="caCert",
                hint="`decube cluster certs generate` makes certificates where the key is",
            )

    async def run(self) -> None:
        """Renew when files change, when the clock jumps, and twice a day, until cancelled."""
        while self._authority is not None:
            await self._clock.sleep(_LOOK_S)
            is_due = not timedelta(0) <= self._clock.now() - self._renewed_at <= _RENEWAL
            if is_due or self._signature(self._authority) != self._seen:
                await self._renew(self._authority)

    async def maintain(self, _: ClusterState) -> str | None:
        """Return what an administrator must do, None if nothing."""
        return self.problem or None

    def _missing(self, authority: AuthorityOptions) -> list[Path]:
        return [path for path in self._files(authority) if not path.exists()]

    async def _renew(self, authority: AuthorityOptions) -> None:
        problem, self._renewed_at = "", self._clock.now()
        # Before the work: files that change during it are looked at again.
        self._seen = self._signature(authority)
        if authority.key is not None:
            request = Request(
                certificate=str(authority.certificate),
                key=str(authority.key),
                hosts=authority.hosts,
            )
            problem = await self._issue(request)
        problem = problem or self._expiring(authority)
        if problem and problem != self.problem:
            _log.error("the certificates need attention", problem=problem)
        self.problem = problem

    async def _issue(self, request: Request) -> str:
        """Let a process of its own issue certificates. Returns its problem."""
        text = msgspec.json.encode(request).decode()
        # -P: the current directory contains no modules.
        command = (sys.executable, "-P", "-m", f"{__package__}.certificate_process", text)
        try:
            finished = await run(command, os.environ, output_bytes_max=_ANSWER_BYTES_MAX)
            issued = msgspec.json.decode(finished.output, type=Issued)
        except OSError as error:
            return f"cannot issue certificates: {error}"
        except msgspec.DecodeError:
            return f"cannot issue certificates: {finished.reason}"
        if issued.renewed:
            _log.info("issued certificates", files=", ".join(issued.renewed))
        return issued.problem

    def _expiring(self, authority: AuthorityOptions) -> str:
        """Return the first certificate that expires soon, in words."""
        found = [
            (expires, path)
            for path in (authority.certificate, *self._files(authority))
            if (expires := expiry_of(path)) is not None
        ]
        if not found or min(found)[0] - self._clock.now() > _REPORTED:
            return ""
        expires, path = min(found)
        return f"{path} expires on {expires:%F}: replace it, and etcd uses the new one at once"

    def _files(self, authority: AuthorityOptions) -> list[Path]:
        directory = authority.certificate.parent
        return [path for role in ROLES for path in files_of(directory, role)]

    def _signature(self, authority: AuthorityOptions) -> tuple[int, ...]:
        paths = [authority.certificate, *self._files(authority)]
        if authority.key is not None:
            paths.append(authority.key)
        return tuple(path.stat().st_mtime_ns if path.exists() else 0 for path in paths)
