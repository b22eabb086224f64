"""The files by which the server and its administrator identify themselves.

    kubernetes/ca.crt         the authority that follows from the identity secret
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
from decube.kit.certificate_authority import LeafRequest, Validity, derive_authority, issue
from decube.kit.durable_files import replace_file

if TYPE_CHECKING:
    from collections.abc import Sequence
    from datetime import datetime
    from pathlib import Path

    from decube.kit.certificate_authority import Issued

DIRECTORY: Final = "kubernetes"

_AUTHORITY: Final = "DeCube Kubernetes"
_VALID: Final = timedelta(days=365)


class Identity(NamedTuple):
    """What the servers of a store share: a secret, and the certificate of its authority."""

    secret: str
    authority: str


class IdentityFiles:
    """The files of one server, in its data directory."""

    def __init__(self, data_directory: Path, secret: str, now: datetime) -> None:
        """Create their directory. `secret` is the identity secret of the cluster."""
        self._directory = data_directory / DIRECTORY
        self._now = now
        self._directory.mkdir(mode=0o700, exist_ok=True)
        self.secret = secret

    def identity(self) -> Identity:
        """Return what other servers with the same secret have, too."""
        return Identity(self.secret, derive(self.secret).certificate.decode())

    def tls(self, hosts: Sequence[str]) -> ListenerTls:
        """Return the TLS of the API for these names and addresses.

        Clients can have a certificate of the authority.
        """
        replace_file(self._directory / "ca.crt", derive(self.secret).certificate, mode=0o644)
        request = LeafRequest("kube-apiserver", hosts, server=True, client=True)
        certificate, key = (self._directory / f"server.{suffix}" for suffix in ("crt", "key"))
        made = self._issue(request)
        replace_file(key, made.private_key)
        replace_file(certificate, made.certificate, mode=0o644)
        return ListenerTls(
            certificate=NamedFile(certificate, "orchestrator"),
            private_key=NamedFile(key, "orchestrator"),
            authorities=NamedFile(self._directory / "ca.crt", "orchestrator"),
            client_auth="request",
        )

    def write_kubeconfig(self, address: str) -> Path:
        """Write the access of an administrator, and return the file."""
        request = LeafRequest(
            "decube-admin", (), server=False, client=True, groups=(ADMINISTRATORS,)
        )
        path = self._directory / "kubeconfig"
        trusted = derive(self.secret).certificate
        content = kubeconfig(address, trusted, self._issue(request), user="decube-admin")
        replace_file(path, content)
        return path

    def _issue(self, request: LeafRequest) -> Issued:
        return issue(derive(self.secret).signer(), request, Validity(self._now, _VALID))


@cache
def derive(secret: str) -> Issued:
    """Return the authority that belongs to a secret. Its key needs much computation."""
    return derive_authority(_AUTHORITY, secret)
