"""The files by which the server and its administrator identify themselves.

    kubernetes/ca.crt         the authority, which follows from the identity secret
    kubernetes/server.*       the certificate of the API
    kubernetes/kubeconfig     an administrator's access, for the owner of the directory

Servers with the same secret have the same authority, so clients can use any of them.
"""

from __future__ import annotations

from datetime import timedelta
from functools import cache
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.access.users import ADMINISTRATORS
from decube.client.kubernetes.kubeconfig_file import kubeconfig
from decube.config.listener_tls import ListenerTls, NamedFile
from decube.kit.certificate_authority import (
    WRONG_TIME_ZONE,
    LeafRequest,
    Validity,
    derive_authority,
    issue,
)
from decube.kit.certificates import facts_of, read_certificates
from decube.kit.durable_files import replace_file

if TYPE_CHECKING:
    from collections.abc import Sequence
    from datetime import datetime
    from pathlib import Path

    from decube.kit.certificate_authority import Issued
    from decube.kit.certificates import CertificateFacts

DIRECTORY: Final = "kubernetes"

_AUTHORITY: Final = "DeCube Kubernetes"
_ADMINISTRATOR: Final = "decube-admin"
_VALID: Final = timedelta(days=365)


class Identity(NamedTuple):
    """What the servers of a store share: a secret, and the certificate of its authority."""

    secret: str
    authority: str


class IdentityFiles:
    """The files of one server, in its data directory. Writing them raises `OSError`."""

    def __init__(self, data_directory: Path, secret: str) -> None:
        """Create their directory. `secret` is the identity secret of the cluster."""
        self._directory = data_directory / DIRECTORY
        self._directory.mkdir(mode=0o700, exist_ok=True)
        self.secret = secret
        self.kubeconfig = self._directory / "kubeconfig"

    def identity(self) -> Identity:
        """Return what other servers with the same secret have, too."""
        return Identity(self.secret, derive(self.secret).certificate.decode())

    def write_tls(self, hosts: Sequence[str], now: datetime) -> ListenerTls:
        """Issue the certificate of the API for these names and addresses.

        Clients can have a certificate of the authority.
        """
        replace_file(self._directory / "ca.crt", derive(self.secret).certificate, mode=0o644)
        certificate, key = (self._directory / f"server.{suffix}" for suffix in ("crt", "key"))
        made = self._issue(LeafRequest("kube-apiserver", hosts, server=True, client=True), now)
        replace_file(key, made.private_key)
        replace_file(certificate, made.certificate, mode=0o644)
        return ListenerTls(
            certificate=NamedFile(certificate, "orchestrator"),
            private_key=NamedFile(key, "orchestrator"),
            authorities=NamedFile(self._directory / "ca.crt", "orchestrator"),
            client_auth="request",
        )

    def write_kubeconfig(self, address: str, now: datetime) -> CertificateFacts:
        """Write the access of an administrator, and return its certificate."""
        request = LeafRequest(
            _ADMINISTRATOR, (), server=False, client=True, groups=(ADMINISTRATORS,)
        )
        made, trusted = self._issue(request, now), derive(self.secret).certificate
        replace_file(self.kubeconfig, kubeconfig(address, trusted, made, user=_ADMINISTRATOR))
        return facts_of(read_certificates(made.certificate)[0])

    def _issue(self, request: LeafRequest, now: datetime) -> Issued:
        return issue(derive(self.secret).signer(), request, Validity(now, _VALID, WRONG_TIME_ZONE))


@cache
def derive(secret: str) -> Issued:
    """Return the authority that belongs to a secret. Its key needs much computation."""
    return derive_authority(_AUTHORITY, secret)
