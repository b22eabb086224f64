"""The mirrors, credentials and TLS settings of image registries."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.cri.image_names import DOCKER_HUB

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.cri.types import RegistryAuth

ANY_REGISTRY: Final = "*"
_DOCKER_HUB_SERVER: Final = "registry-1.docker.io"


class Endpoint(NamedTuple):
    """A server that has images: a registry, or a mirror of it."""

    scheme: str
    host: str
    path: str = ""

    @property
    def url(self) -> str:
        """The endpoint as containerd expects it."""
        return f"{self.scheme}://{self.host}{self.path}"

    @classmethod
    def of_registry(cls, registry: str) -> Endpoint:
        """Return the server of a registry itself."""
        return cls("https", _DOCKER_HUB_SERVER if registry == DOCKER_HUB else registry)


class TlsSettings(NamedTuple):
    """How to verify a server, and the client's certificate. The paths are absolute."""

    ca_file: str = ""
    cert_file: str = ""
    key_file: str = ""
    insecure_skip_verify: bool = False


@dataclass(frozen=True)
class RegistrySettings:
    """The content of the file, by host."""

    mirrors: Mapping[str, tuple[Endpoint, ...]] = field(default_factory=dict)
    tls: Mapping[str, TlsSettings] = field(default_factory=dict)
    auths: Mapping[str, RegistryAuth] = field(default_factory=dict, repr=False)

    def mirrors_of(self, registry: str) -> tuple[Endpoint, ...]:
        """Return the mirrors that are tried before a registry, in order."""
        return self.mirrors.get(registry, self.mirrors.get(ANY_REGISTRY, ()))

    def tls_of(self, host: str) -> TlsSettings:
        """Return the TLS settings of a registry or mirror."""
        return self.tls.get(canonical_host(host), self.tls.get(ANY_REGISTRY, TlsSettings()))

    def credentials_for(self, registry: str) -> list[RegistryAuth]:
        """Return the credentials of a registry's mirrors and then its own, each for one host."""
        endpoints = (*self.mirrors_of(registry), Endpoint.of_registry(registry))
        return [
            replace(auth, server_address=f"https://{host}")
            for host in dict.fromkeys(endpoint.host for endpoint in endpoints)
            if (auth := self.auths.get(canonical_host(host)))
        ]


def canonical_host(host: str) -> str:
    """Return one name for all hosts of Docker Hub."""
    return DOCKER_HUB if host in (_DOCKER_HUB_SERVER, "index.docker.io") else host
