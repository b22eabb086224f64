"""The rules of requests for certificates, which are approved before they are signed."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.access.users import groups_of_user
from decube.kit.errors import Invalid
from decube.parts.orchestrator.registry.strategies.base import Described, keep
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.certificate_requests import (
    CLIENT_SIGNER,
    parse_client_csr,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.access.users import User
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_REQUESTER: Final = frozenset({"username", "uid", "groups", "extra"})
_DECISIONS: Final = ("Approved", "Denied")


class CertificateSigningRequests(Described):
    """A request whose conditions have an URL of their own, for those who approve it."""

    has_generation = False
    validate_name: Callable[[str], str] = staticmethod(formats.path_segment)

    def set_creator(self, item: Object, user: User) -> None:
        """Set who asks for the certificate. Clients cannot choose it."""
        spec = {name: value for name, value in item["spec"].items() if name not in _REQUESTER}
        spec |= {"username": user.name, "groups": list(groups_of_user(user.groups))}
        if user.uid:
            spec["uid"] = user.uid
        if user.extra:
            spec["extra"] = {name: list(values) for name, values in user.extra}
        item["spec"] = spec

    def prepare_for_update(self, item: Object, before: Object) -> None:
        """Keep everything but metadata."""
        super().prepare_for_update(item, before)
        keep(item, before, "spec")

    def prepare_for_subresource_update(self, item: Object, before: Object, part: str) -> None:
        """Change only the conditions."""
        conditions = item.get("status", {}).get("conditions")
        super().prepare_for_subresource_update(item, before, part)
        if conditions is not None:
            item["status"] = {**before.get("status", {}), "conditions": conditions}

    def validate_create(self, item: Object, causes: FieldErrors) -> None:
        """Check what this server will sign itself."""
        super().validate_create(item, causes)
        if item["spec"].get("signerName") == CLIENT_SIGNER:
            try:
                parse_client_csr(item["spec"]["request"])
            except Invalid as error:
                causes.forbidden("spec.request", error.message)

    def validate_status_update(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check that a signer does not decide, and does not replace a certificate."""
        for decision in _DECISIONS:
            if _find(item, decision) != _find(before, decision):
                text = f'updates may not add, modify or remove a condition of type "{decision}"'
                causes.forbidden("status.conditions", text)
        certificate = before.get("status", {}).get("certificate")
        if certificate and item["status"].get("certificate") != certificate:
            text = "updates may not modify existing certificate content"
            causes.forbidden("status.certificate", text)


def _find(item: Object, kind: str) -> list[dict[str, Any]]:
    conditions = item.get("status", {}).get("conditions") or ()
    return [condition for condition in conditions if condition["type"] == kind]
