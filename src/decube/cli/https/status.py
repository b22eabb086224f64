"""Reads the ACME settings, and the state of the certificates that Ingresses request."""

import base64
from typing import TYPE_CHECKING, Final

import msgspec

from decube.cli.orchestrator.apply import get_or_none
from decube.client.kubernetes.resource import Resource
from decube.kit.errors import Denied
from decube.model import https

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object

SECRETS: Final = Resource("v1", "secrets")
INGRESSES: Final = Resource("networking.k8s.io/v1", "ingresses")
SETTINGS_PATH: Final = SECRETS.path(https.NAMESPACE, https.SETTINGS_SECRET)


async def read_directory_in_use(api: KubernetesClient) -> str | None:
    """Return the URL of the cluster's CA, "" without one, and None if the user may not know."""
    try:
        secret = await get_or_none(api, SETTINGS_PATH)
        text = secret_value(secret, https.SETTINGS_KEY)
        return msgspec.json.decode(text, type=https.AcmeSettings).directory
    except Denied:
        return None
    except msgspec.DecodeError:
        return ""


def problem_of(ingress: Object) -> https.CertificateProblem | None:
    """Return what the controller reports about an Ingress."""
    return https.problem_in(ingress["metadata"].get("annotations") or {})


async def read_certificates(api: KubernetesClient, namespace: str) -> list[https.CertificateStatus]:
    """Return the certificates that the Ingresses of a namespace request, or those of all."""
    response = await api.call("GET", https.CERTIFICATES_PATH + (namespace or "_"))
    listed = msgspec.convert(response, https.CertificateList)
    return [certificate for certificate in listed.certificates if certificate.issuer]


def secret_value(secret: Object | None, key: str) -> bytes:
    """Return a value of a Secret, empty if it is missing."""
    return base64.b64decode(((secret or {}).get("data") or {}).get(key) or "")
