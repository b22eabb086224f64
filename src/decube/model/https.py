"""What commands, controllers and diagnoses share about the certificates of Ingresses."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal

import msgspec

if TYPE_CHECKING:
    from collections.abc import Mapping

ISSUER_KEY: Final = "decube.io/certificate"
"""As an annotation, it requests certificates for an Ingress. As a label, it marks our Secrets."""
ACME: Final = "acme"
CLUSTER_CA: Final = "cluster-ca"
REDIRECT_ANNOTATION: Final = "decube.io/https-redirect"
LIMIT_ANNOTATION: Final = "decube.io/certificates-max"
"""On a namespace: how many certificates its Ingresses get."""
PROBLEM_ANNOTATION: Final = "decube.io/certificate-problem"
"""A `CertificateProblem` in JSON. The status of an Ingress has no conditions."""
NAMESPACE: Final = "kube-system"
SETTINGS_SECRET: Final = "decube-acme"  # noqa: S105 - a name
SETTINGS_KEY: Final = "settings.json"
WEB_INGRESS: Final = "decube-web"
NOT_PUBLISHED: Final = "WebPageNotPublished"
ROUTES_CONFIG_MAP: Final = "decube-ingress-routes"
CHALLENGE_PATH: Final = "/.well-known/acme-challenge/"
CA_PATH: Final = "/.well-known/decube/ingress-ca.crt"
CERTIFICATES_PATH: Final = "/decube/v1/ingress-certificates/"
NO_ROUTE: Final = b"404 page not found\n"
"""The page of Traefik for a request that it has no route for."""


class AcmeSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The cluster's ACME CA. There is no default: without settings, no CA is ever contacted."""

    directory: str
    terms_agreed_at: str
    email: str = ""
    ca_pem: str = ""
    eab_key_id: str = ""
    eab_hmac_key: str = ""
    self_check: bool = True
    resolver: str = ""
    dns_provider: str = ""
    """The name of a provider of Lexicon, with whose `dns_options` it can change `dns_zones`."""
    dns_zones: tuple[str, ...] = ()
    dns_options: dict[str, str] = {}

    def dns_zone_of(self, host: str) -> str:
        """Return the zone in which DNS-01 proves a host or a wildcard; "" if HTTP-01 must."""
        zones = (zone for zone in self.dns_zones if f".{host}".endswith(f".{zone}"))
        return max(zones, key=len, default="")


class CertificateProblem(msgspec.Struct, frozen=True):
    """Why an Ingress lacks a certificate, or why it is not renewed."""

    reason: str
    message: str
    next_step: str = ""
    severity: Literal["error", "warning"] = "error"
    is_transient: bool = False
    """Whether it is normal during the first minute of an Ingress."""


class CertificateStatus(msgspec.Struct, frozen=True, kw_only=True):
    """One entry of an Ingress's `spec.tls`.

    `issuer` is "" if DeCube does not renew it, and `expires` without a readable certificate.
    """

    namespace: str
    ingress: str
    issuer: str
    hosts: list[str]
    secret: str
    expires: str
    problem: str


class CertificateList(msgspec.Struct, frozen=True):
    """Certificates, by namespace and Ingress."""

    certificates: list[CertificateStatus]


def problem_in(annotations: Mapping[str, str]) -> CertificateProblem | None:
    """Return what the controller reports in the annotations of an Ingress."""
    try:
        return msgspec.json.decode(annotations.get(PROBLEM_ANNOTATION, ""), type=CertificateProblem)
    except msgspec.DecodeError:
        return None
