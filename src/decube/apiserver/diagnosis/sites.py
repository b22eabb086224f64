"""Diagnoses the password and the redirect that an Ingress asks for."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding
from decube.kube import kinds
from decube.model.addons import sites

if TYPE_CHECKING:
    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube import api


def diagnose_site(view: UserScopedLister, ingress: api.Ingress) -> Finding | None:
    """Return why an Ingress is not served with its password, or is not redirected."""
    subject = DiagnosedObjectRef.from_object(kinds.INGRESSES, ingress)
    if violation := sites.find_violation(ingress):
        return Finding(subject, "InvalidSite", f"is invalid: {violation}", "correct the Ingress")
    if denial := (ingress["metadata"].get("annotations") or {}).get(sites.DENIAL_ANNOTATION):
        step = "correct or remove the annotation of one of the Ingresses"
        return Finding(subject, "RedirectIgnored", f"is not redirected: {denial}", step)
    name = sites.password_secret_of(ingress)
    if not name or not view.may_read(kinds.SECRETS, subject.namespace, name):
        return None
    cause = "it does not exist"
    if secret := view.get(kinds.SECRETS, subject.namespace, name):
        try:
            sites.read_users(secret.get("data") or {})
        except ValueError as error:
            cause = str(error)
        else:
            return None
    message = f"is not served, because the Secret {name} has no usable password: {cause}"
    return Finding(subject, "PasswordUnusable", message, "see `decube manual https#a-password`")
