"""The route that lists the certificates of Ingresses.

Whoever may list Ingresses learns when their certificates expire, without the right to read Secrets:
every visitor of a site sees that date too.
"""

from __future__ import annotations

import base64
from typing import TYPE_CHECKING, Final

from decube.kit.crypto.summary import summarize_certificate
from decube.kube.kinds import INGRESSES, SECRETS
from decube.kube.metadata import annotations_of, name_of, namespace_of
from decube.model import https
from decube.model.timestamps import rfc3339
from decube.serving.rest.cluster_routes import NamespaceOrAll
from decube.serving.rest.permissions import needs
from decube.serving.rest.routing import get

if TYPE_CHECKING:
    from decube.kube.api import Ingress
    from decube.registry.cache.listers import ObjectLister

_MAY_LIST: Final = needs("list", INGRESSES.resource, group=INGRESSES.group, namespace="path")


class IngressCertificateRoutes:
    """The handler of `decube https status` and of the web page."""

    def __init__(self, listers: ObjectLister) -> None:
        self._listers = listers

    @get(https.CERTIFICATES_PATH + "{namespace}", _MAY_LIST)
    async def list_ingress_certificates(self, namespace: NamespaceOrAll) -> https.CertificateList:
        """List the certificates that Ingresses request or bring along, with their expiry."""
        await self._listers.wait_until_current((INGRESSES, SECRETS))
        certificates = []
        for ingress in await self._listers.list_objects(INGRESSES, namespace):
            certificates += await self._certificates_of(ingress)
        certificates.sort(key=lambda certificate: (certificate.namespace, certificate.ingress))
        return https.CertificateList(certificates)

    async def _certificates_of(self, ingress: Ingress) -> list[https.CertificateStatus]:
        annotations, namespace = annotations_of(ingress), namespace_of(ingress)
        issuer = annotations.get(https.ISSUER_KEY, "")
        problem = https.problem_in(annotations) if issuer else None
        # A request without `spec.tls` gets a row too, for its problem.
        entries = ingress["spec"].get("tls") or ([{}] if issuer else [])
        return [
            https.CertificateStatus(
                namespace=namespace,
                ingress=name_of(ingress),
                issuer=issuer,
                hosts=list(tls.get("hosts", ())),
                secret=tls.get("secretName", ""),
                expires=await self._read_expiry(namespace, tls.get("secretName", "")),
                problem=f"{problem.message}; {problem.next_step}" if problem else "",
            )
            for tls in entries
        ]

    async def _read_expiry(self, namespace: str, name: str) -> str:
        if not name:
            return ""
        secret = await self._listers.get_from_cache_or_store(SECRETS, namespace, name)
        encoded = secret.get("data", {}).get("tls.crt") if secret else None
        try:
            validity = summarize_certificate(base64.b64decode(encoded or "")).validity
        except ValueError:
            return ""
        return rfc3339(validity.not_after)
