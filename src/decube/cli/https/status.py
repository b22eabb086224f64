"""Reads the ACME settings, and the state of the certificates that Ingresses request."""

import base64
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.cli.orchestrator.apply import get_or_none
from decube.client.kubernetes.resource import Resource
from decube.kit.crypto.summary import summarize_certificate
from decube.kit.errors import Denied
from decube.model import https

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object

SECRETS: Final = Resource("v1", "secrets")
INGRESSES: Final = Resource("networking.k8s.io/v1", "ingresses")
SETTINGS_PATH: Final = SECRETS.path(https.NAMESPACE, https.SETTINGS_SECRET)


class CertificateStatus(NamedTuple):
    """One entry of an Ingress's `spec.tls`. `expires` is "" without a readable certificate."""

    namespace: str
    ingress: str
    issuer: str
    hosts: list[str]
    secret: str
    expires: str
    problem: str


async def read_directory_in_use(api: "KubernetesClient") -> str | None:
    """Return the URL of the cluster's CA, "" without one, and None if the user may not know."""
    try:
        secret = await get_or_none(api, SETTINGS_PATH)
        text = secret_value(secret, https.SETTINGS_KEY)
        return msgspec.json.decode(text, type=https.AcmeSettings).directory
    except Denied:
        return None
    except msgspec.DecodeError:
        return ""


def problem_of(ingress: "Object") -> https.CertificateProblem | None:
    """Return what the controller reports about an Ingress."""
    text = (ingress["metadata"].get("annotations") or {}).get(https.PROBLEM_ANNOTATION, "")
    try:
        return msgspec.json.decode(text, type=https.CertificateProblem)
    except msgspec.DecodeError:
        return None


async def read_certificates(api: "KubernetesClient", ingress: "Object") -> list[CertificateStatus]:
    """Return the state of each certificate that an Ingress requests."""
    metadata, problem, statuses = ingress["metadata"], problem_of(ingress), []
    if (issuer := (metadata.get("annotations") or {}).get(https.ISSUER_KEY)) is None:
        return []
    for tls in ingress["spec"].get("tls") or [{}]:
        name, expires = tls.get("secretName", ""), ""
        with suppress(Denied, ValueError):
            path = SECRETS.path(metadata["namespace"], name)
            pem = secret_value(await get_or_none(api, path) if name else None, "tls.crt")
            expires = f"{summarize_certificate(pem).validity.not_after:%Y-%m-%dT%H:%M:%SZ}"
        text = f"{problem.message}; {problem.next_step}" if problem else ""
        owner = metadata["namespace"], metadata["name"]
        statuses.append(
            CertificateStatus(*owner, issuer, tls.get("hosts", []), name, expires, text)
        )
    return statuses


def secret_value(secret: "Object | None", key: str) -> bytes:
    """Return a value of a Secret, empty if it is missing."""
    return base64.b64decode(((secret or {}).get("data") or {}).get(key) or "")
