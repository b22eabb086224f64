"""Diagnoses the certificates that an Ingress requests with `decube.io/certificate`."""

from __future__ import annotations

import base64
from contextlib import suppress
from typing import TYPE_CHECKING

import msgspec

from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding
from decube.apiserver.diagnosis.services import diagnose_ingress
from decube.apiserver.diagnosis.sites import diagnose_site
from decube.kit.crypto.summary import summarize_certificate
from decube.kube import kinds
from decube.kube.metadata import annotations_of
from decube.model import https

if TYPE_CHECKING:
    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube import api


def diagnose_ingress_and_certificates(
    view: UserScopedLister, ingress: api.Ingress
) -> Finding | None:
    """Return the more severe problem of an Ingress's certificates and backends."""
    is_requested = https.ISSUER_KEY in annotations_of(ingress)
    finding = _diagnose_certificates(view, ingress) if is_requested else None
    if finding and finding.severity == "error":
        return finding
    return diagnose_site(view, ingress) or diagnose_ingress(view, ingress) or finding


def _diagnose_certificates(view: UserScopedLister, ingress: api.Ingress) -> Finding | None:
    subject = DiagnosedObjectRef.from_object(kinds.INGRESSES, ingress)
    with suppress(msgspec.DecodeError):
        text = annotations_of(ingress).get(https.PROBLEM_ANNOTATION, "")
        problem = msgspec.json.decode(text, type=https.CertificateProblem)
        if problem.is_transient and view.is_recently_created(ingress):
            return None
        is_web = problem.reason == https.NOT_PUBLISHED
        message = f"{'serves no web page' if is_web else 'gets no certificate'}: {problem.message}"
        return Finding(subject, problem.reason, message, problem.next_step, problem.severity)
    # The controller reports nothing if it does not run, or cannot write the Secret.
    for tls in ingress["spec"].get("tls", ()):
        name = tls.get("secretName", "")
        is_readable = name and view.may_read(kinds.SECRETS, subject.namespace, name)
        if is_readable and (finding := _diagnose_secret(view, subject, ingress, name)):
            return finding
    return None


def _diagnose_secret(
    view: UserScopedLister, subject: DiagnosedObjectRef, ingress: api.Ingress, name: str
) -> Finding | None:
    secret = view.get(kinds.SECRETS, subject.namespace, name)
    rejection = view.last_warning_event_message(ingress, "SecretNotWritten")
    cause, step = rejection and f": {rejection}", f"read the events in `decube describe {subject}`"
    try:
        pem = base64.b64decode((secret.get("data") or {}).get("tls.crt") or "") if secret else b""
        start, end = summarize_certificate(pem).validity
    except ValueError:
        message = f"waits for a certificate in the Secret {name}{cause}"
        finding = Finding(subject, "CertificateMissing", message, step)
        return None if view.is_recently_created(ingress) else finding
    if end - view.now > (end - start) / 12:  # Renewals start before the last tenth.
        return None
    verb = "expires" if view.now < end else "expired"
    message = f"has a certificate that {verb} at {end:%Y-%m-%d %H:%M} UTC{cause}"
    return Finding(subject, "CertificateExpiring", message, step)
