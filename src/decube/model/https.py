"""What commands, controllers and diagnoses share about the certificates of Ingresses."""

from __future__ import annotations

from typing import Final, Literal

import msgspec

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


class CertificateProblem(msgspec.Struct, frozen=True):
    """Why an Ingress lacks a certificate, or why it is not renewed."""

    reason: str
    message: str
    next_step: str = ""
    severity: Literal["error", "warning"] = "error"
    is_transient: bool = False
    """Whether it is normal during the first minute of an Ingress."""
