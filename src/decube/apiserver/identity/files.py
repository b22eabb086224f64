"""The TLS files and the admin kubeconfig in a server's data directory.

    kubernetes/ca.crt         the CA certificate, derived from the identity secret
    kubernetes/server.*       the serving certificate and key of the API
    kubernetes/etcd-ca.crt    the CA of the etcd port's clients, if that port uses these files
    kubernetes/admin.*        a certificate of that CA for the owner, and its key
    kubernetes/kubeconfig     cluster-admin credentials, for the owner of the directory

Servers with the same secret have the same CA, so clients can use any of them.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from functools import cache
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.access.users import ADMINISTRATORS
from decube.client.kubernetes.kubeconfig_file import kubeconfig
from decube.config.listeners import ConfiguredFile, ListenerTls
from decube.kit.crypto.ca import (
    WRONG_TIME_ZONE,
    LeafRequest,
    Validity,
    derive_additional_root_ca,
    derive_root_ca,
    issue_certificate,
    traditional_key_pem,
)
from decube.kit.crypto.certificates import certificate_info, read_certificates
from decube.kit.files import replace_file

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from decube.kit.crypto.ca import PemKeyPair
    from decube.kit.crypto.certificates import CertificateInfo

DIRECTORY: Final = "kubernetes"
SERVER_NAME: Final = "kube-apiserver"
"""The common name in the serving certificate, by which servers also know each other."""

_CA_NAME: Final = "DeCube Kubernetes"
_ETCD_CA_NAME: Final = "DeCube etcd clients"
_KUBELET_CA_NAME: Final = "DeCube kubelets"
_ADMINISTRATOR: Final = "decube-admin"
_VALIDITY: Final = timedelta(days=365)


class ClusterSecretAndCa(NamedTuple):
    """The secret from which all servers derive the cluster's keys, and the CA certificate."""

    secret: str
    ca_pem: str
    kubelet_ca_pem: str = ""
    """The certificate of the CA of the kubelet APIs. envtest has none."""


class CredentialFileWriter:
    """Writes a server's TLS files and admin kubeconfig. Its methods raise `OSError`."""

    def __init__(self, data_directory: Path, secret: str) -> None:
        """Create the directory. All servers share `secret`, and derive the CA keys from it."""
        self._directory = data_directory / DIRECTORY
        self._directory.mkdir(mode=0o700, exist_ok=True)
        self.secret = secret
        self.kubeconfig = self._directory / "kubeconfig"
        self.ca = self._directory / "ca.crt"
        self.admin_certificate = self._directory / "admin.crt"
        self.admin_key = self._directory / "admin.key"
        self._etcd_ca: PemKeyPair | None = None

    def cluster_secret_and_ca(self) -> ClusterSecretAndCa:
        """Return the cluster's CA certificate and the secret from which its keys are derived."""
        return ClusterSecretAndCa(
            self.secret,
            derive_cluster_ca(self.secret).certificate.decode(),
            derive_kubelet_ca(self.secret).certificate.decode(),
        )

    def write_serving_certificate(self, hosts: Sequence[str], now: datetime) -> ListenerTls:
        """Issue and write the serving certificate for `hosts`, and return the TLS settings.

        The listener accepts client certificates that the CA has signed.
        """
        replace_file(self.ca, derive_cluster_ca(self.secret).certificate, mode=0o644)
        certificate, key = (self._directory / f"server.{suffix}" for suffix in ("crt", "key"))
        issued = self._issue_certificate(
            LeafRequest(SERVER_NAME, hosts, server=True, client=True), now
        )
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
        self._etcd_ca = derive_root_ca(_ETCD_CA_NAME, f"{_ETCD_CA_NAME} {self.secret}")
        file = self._directory / "etcd-ca.crt"
        replace_file(file, self._etcd_ca.certificate, mode=0o644)
        return ConfiguredFile(file, "orchestrator")

    def write_kubeconfig(self, address: str, now: datetime) -> CertificateInfo:
        """Write the admin kubeconfig with a new client certificate; return the certificate info."""
        request = LeafRequest(
            _ADMINISTRATOR, (), server=False, client=True, groups=(ADMINISTRATORS,)
        )
        issued, ca_pem = (
            self._issue_certificate(request, now),
            derive_cluster_ca(self.secret).certificate,
        )
        if self._etcd_ca is not None:
            for_etcd = self._issue_certificate(request, now, self._etcd_ca)
            replace_file(self.admin_key, for_etcd.private_key)
            replace_file(self.admin_certificate, for_etcd.certificate)
        # Java's fabric8 client takes every key in PKCS #8 for an RSA key.
        client = issued.certificate, traditional_key_pem(issued.private_key)
        replace_file(self.kubeconfig, kubeconfig(address, ca_pem, client, user=_ADMINISTRATOR))
        return certificate_info(read_certificates(issued.certificate)[0])

    def _issue_certificate(
        self, request: LeafRequest, now: datetime, ca: PemKeyPair | None = None
    ) -> PemKeyPair:
        signer = (ca or derive_cluster_ca(self.secret)).signer()
        return issue_certificate(signer, request, Validity(now, _VALIDITY, WRONG_TIME_ZONE))


@cache
def derive_cluster_ca(secret: str) -> PemKeyPair:
    """Derive the cluster's CA from the secret that its servers share. The result is cached."""
    return derive_root_ca(_CA_NAME, secret)


@cache
def derive_kubelet_ca(secret: str) -> PemKeyPair:
    """Derive the CA that signs the serving certificates of kubelet APIs. The result is cached."""
    return derive_additional_root_ca(_KUBELET_CA_NAME, secret)
