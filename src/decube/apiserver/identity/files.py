"""The TLS files and the admin kubeconfig in a server's data directory.

    kubernetes/ca.crt         the CA certificate; during its rotation, both
    kubernetes/server.*       the serving certificate and key of the API
    kubernetes/etcd-ca.crt    the CA of the etcd port's clients, if that port uses these files
    kubernetes/admin.*        a certificate of that CA for the owner, and its key
    kubernetes/kubeconfig     cluster-admin credentials, for the owner of the directory
    kubernetes/clients.json   digests of the credentials that this server has seen

Servers with the same secret have the same CA, so clients can use any of them.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final

from decube.access.users import ADMINISTRATORS
from decube.apiserver.identity.cluster import bundle_of, derive_cluster_ca, derive_etcd_client_ca
from decube.client.kubernetes.kubeconfig_file import kubeconfig
from decube.config.listeners import ConfiguredFile, ListenerTls
from decube.kit.crypto.ca import (
    WRONG_TIME_ZONE,
    LeafRequest,
    Validity,
    issue_certificate,
    traditional_key_pem,
)
from decube.kit.crypto.certificates import certificate_info, read_certificates
from decube.kit.files import replace_file

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from decube.apiserver.identity.cluster import ClusterIdentity
    from decube.kit.crypto.ca import PemKeyPair
    from decube.kit.crypto.certificates import CertificateInfo

DIRECTORY: Final = "kubernetes"
SERVER_NAME: Final = "kube-apiserver"
"""The common name in the serving certificate, by which servers also know each other."""

_ADMINISTRATOR: Final = "decube-admin"
_ISSUED_MAX: Final = 32
_VALIDITY: Final = timedelta(days=365)


class CredentialFileWriter:
    """Writes a server's TLS files and admin kubeconfig. Its methods raise `OSError`."""

    def __init__(self, data_directory: Path, identity: ClusterIdentity) -> None:
        """Create the directory."""
        self._directory = data_directory / DIRECTORY
        self._directory.mkdir(mode=0o700, exist_ok=True)
        self.identity = identity
        self.kubeconfig = self._directory / "kubeconfig"
        self.ca = self._directory / "ca.crt"
        self.admin_certificate = self._directory / "admin.crt"
        self.clients = self._directory / "clients.json"
        self.admin_key = self._directory / "admin.key"
        self.issued: list[bytes] = []
        """The latest certificates that this process has issued to itself, in PEM."""
        self._etcd_ca = self._directory / "etcd-ca.crt"
        self._has_etcd_clients = False

    def write_serving_certificate(self, hosts: Sequence[str], now: datetime) -> ListenerTls:
        """Issue and write the serving certificate for `hosts`, and return the TLS settings.

        The listener accepts client certificates that the CA has signed.
        """
        replace_file(self.ca, self.identity.ca_bundle.encode(), mode=0o644)
        certificate, key = (self._directory / f"server.{suffix}" for suffix in ("crt", "key"))
        ca = derive_cluster_ca(self.identity.versions("ca").active)
        request = LeafRequest(SERVER_NAME, hosts, server=True, client=True)
        issued = self._issue_certificate(request, now, ca)
        replace_file(key, issued.private_key)
        replace_file(certificate, issued.certificate, mode=0o644)
        return ListenerTls(
            certificate=ConfiguredFile(certificate, "orchestrator"),
            private_key=ConfiguredFile(key, "orchestrator"),
            ca=ConfiguredFile(self.ca, "orchestrator"),
            client_auth="request",
        )

    def set_up_etcd_client_ca(self) -> ConfiguredFile:
        """Write the certificate of the CA that authenticates clients of the server's etcd API.

        This CA is separate from the cluster CA, so that node certificates grant no access to etcd.
        Afterwards, `write_kubeconfig` also writes an admin client certificate for etcd.
        """
        self._has_etcd_clients, versions = True, self.identity.versions("ca")
        # That port cannot tell a forged certificate, and gives the whole store. So the old CA ends
        # as soon as the new one issues.
        rotation = self.identity.rotations.get("ca")
        is_early = rotation is not None and rotation.phase == "prepare"
        secrets = versions.trusted if is_early else (versions.for_clients,)
        replace_file(self._etcd_ca, bundle_of(derive_etcd_client_ca, secrets).encode(), mode=0o644)
        return ConfiguredFile(self._etcd_ca, "orchestrator")

    def write_kubeconfig(self, address: str, now: datetime) -> CertificateInfo:
        """Write the admin kubeconfig with a new client certificate; return the certificate info."""
        request = LeafRequest(
            _ADMINISTRATOR, (), server=False, client=True, groups=(ADMINISTRATORS,)
        )
        issued = self._issue_certificate(request, now, self.identity.client_ca)
        ca_pem = self.identity.ca_bundle.encode()
        if self._has_etcd_clients:
            self.set_up_etcd_client_ca()
            etcd_ca = derive_etcd_client_ca(self.identity.versions("ca").for_clients)
            for_etcd = self._issue_certificate(request, now, etcd_ca)
            replace_file(self.admin_key, for_etcd.private_key)
            replace_file(self.admin_certificate, for_etcd.certificate)
        # Java's fabric8 client takes every key in PKCS #8 for an RSA key.
        client = issued.certificate, traditional_key_pem(issued.private_key)
        replace_file(self.kubeconfig, kubeconfig(address, ca_pem, client, user=_ADMINISTRATOR))
        return certificate_info(read_certificates(issued.certificate)[0])

    def _issue_certificate(self, request: LeafRequest, now: datetime, ca: PemKeyPair) -> PemKeyPair:
        issued = issue_certificate(ca.signer(), request, Validity(now, _VALIDITY, WRONG_TIME_ZONE))
        self.issued = [*self.issued[-_ISSUED_MAX:], issued.certificate]
        return issued
