"""Ties an Ingress to its password in the same write, so that it is never served without it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kube.errors import forbidden
from decube.kube.kinds import INGRESSES
from decube.kube.metadata import annotations_of
from decube.model.addons import sites

if TYPE_CHECKING:
    from decube.kube.metadata import Object


def admit_site(ingress: Object) -> None:
    """Set the middleware and class that a password needs. Raises `StatusError`."""
    metadata, spec = ingress["metadata"], ingress.setdefault("spec", {})
    if violation := sites.find_violation(ingress):
        raise forbidden(INGRESSES, metadata.get("name", ""), violation)
    if (annotations := sites.annotations_with_middleware(ingress)) != annotations_of(ingress):
        metadata["annotations"] = annotations
    # Some controllers serve every Ingress without a class, and would ignore the password.
    has_class = spec.get("ingressClassName") or sites.CLASS_ANNOTATION in annotations
    if sites.password_secret_of(ingress) is not None and not has_class:
        spec["ingressClassName"] = sites.INGRESS_CLASS
