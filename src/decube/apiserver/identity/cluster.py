"""The CAs and the token key that a server uses now. They change with each phase of a rotation.

Until its first rotation, each of them derives from the identity secret. Whoever holds this object
reads it at each use; `wait_for_change` is for those that keep something derived from it.
"""

from __future__ import annotations

import asyncio
from functools import cache
from typing import TYPE_CHECKING, Final

from decube.keyring.rotation import versions_of
from decube.kit.crypto.ca import derive_additional_root_ca, derive_root_ca
from decube.kit.crypto.certificates import fingerprint_of, read_certificates, subject_of
from decube.model.joining import TrustedCas

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from decube.keyring.phases import KeyName
    from decube.keyring.rotation import KeyVersions, Rotation
    from decube.kit.crypto.ca import PemKeyPair

CA_NAME: Final = "DeCube Kubernetes"
_KUBELET_CA_NAME: Final = "DeCube kubelets"
_ETCD_CA_NAME: Final = "DeCube etcd clients"


class ClusterIdentity:
    """The secrets from which all servers derive the cluster's CAs and signing keys.

    envtest serves a certificate that it was given, which is then the `foreign_ca_pem` of clients.
    """

    def __init__(
        self,
        secret: str,
        rotations: Mapping[KeyName, Rotation] | None = None,
        *,
        foreign_ca_pem: str = "",
    ) -> None:
        self.secret = secret
        """The identity secret, which no rotation changes."""
        self.rotations: Mapping[KeyName, Rotation] = rotations or {}
        self._foreign_ca_pem = foreign_ca_pem
        self._changed = asyncio.Event()

    def use(self, rotations: Mapping[KeyName, Rotation]) -> None:
        """Enter the phases of these rotations."""
        self.rotations = rotations
        self._changed.set()
        self._changed = asyncio.Event()

    def versions(self, name: KeyName) -> KeyVersions:
        """Return the secrets behind a key."""
        return versions_of(self.rotations.get(name), self.secret)

    async def wait_for_change(self, seen: Mapping[KeyName, Rotation]) -> None:
        """Wait until `rotations` is no longer `seen`."""
        while self.rotations is seen:
            await self._changed.wait()

    @property
    def ca_pem(self) -> str:
        """The CA of the servers' certificates, which join tokens and logins pin."""
        return self._foreign_ca_pem or bundle_of(derive_cluster_ca, [self.versions("ca").active])

    @property
    def ca_bundle(self) -> str:
        """The CAs that clients must trust, `ca_pem` first."""
        return self._foreign_ca_pem or bundle_of(derive_cluster_ca, self.versions("ca").trusted)

    @property
    def client_ca(self) -> PemKeyPair:
        """The CA that issues the certificates of nodes and users."""
        return derive_cluster_ca(self.versions("ca").for_clients)

    @property
    def kubelet_ca_bundle(self) -> str:
        """The CAs of the kubelet APIs. envtest has none."""
        trusted = () if self._foreign_ca_pem else self.versions("ca").trusted
        return bundle_of(derive_kubelet_ca, trusted)

    def trusted_cas(self) -> TrustedCas:
        """Return what agents and joining machines learn about the CAs."""
        versions, rotation = self.versions("ca"), self.rotations.get("ca")
        replaced = rotation.replaced if rotation else ()
        current = (ca_fingerprint_of(derive_cluster_ca(secret)) for secret in versions.trusted)
        return TrustedCas(
            bundle=self.ca_bundle,
            client_issuer=ca_name_of(self.client_ca),
            fingerprints=tuple(dict.fromkeys((*current, *replaced))),
            replaced=replaced,
        )


def bundle_of(derive: Callable[[str], PemKeyPair], secrets: Iterable[str]) -> str:
    """Return the certificates of the CAs of some secrets, in PEM."""
    return "".join(derive(secret).certificate.decode() for secret in secrets)


@cache
def ca_fingerprint_of(ca: PemKeyPair) -> str:
    """Return the SHA-256 of a CA's certificate."""
    return fingerprint_of(read_certificates(ca.certificate)[0])


@cache
def ca_name_of(ca: PemKeyPair) -> str:
    """Return a CA's subject, such as `CN=DeCube Kubernetes 5f0c1d2e`."""
    return subject_of(read_certificates(ca.certificate)[0]).rfc4514_string()


@cache
def derive_cluster_ca(secret: str) -> PemKeyPair:
    """Derive the cluster's CA from the secret that its servers share. The result is cached."""
    return derive_root_ca(CA_NAME, secret)


@cache
def derive_kubelet_ca(secret: str) -> PemKeyPair:
    """Derive the CA that signs the serving certificates of kubelet APIs. The result is cached."""
    return derive_additional_root_ca(_KUBELET_CA_NAME, secret)


@cache
def derive_etcd_client_ca(secret: str) -> PemKeyPair:
    """Derive the CA of the clients of the embedded store's etcd port. The result is cached."""
    return derive_root_ca(_ETCD_CA_NAME, f"{_ETCD_CA_NAME} {secret}")
