"""The approval that CRDs in Kubernetes' own API groups need, like `GetAPIApprovalState`."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from decube.kube.metadata import annotations_of

if TYPE_CHECKING:
    from decube.kube.api import CustomResourceDefinition

APPROVAL_ANNOTATION: Final = "api-approved.kubernetes.io"
_PROTECTED_GROUPS: Final = (".k8s.io", ".kubernetes.io")
_URL: Final = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*://[^/?\s]+([/?].*)?")
_REQUIREMENT: Final = f'protected groups must have approval annotation "{APPROVAL_ANNOTATION}"'
_REFERENCE: Final = "see https://github.com/kubernetes/enhancements/pull/1111"


class CrdApiApprovalState(NamedTuple):
    """The state of a CRD's `api-approved.kubernetes.io` annotation, with a message for users."""

    state: Literal["Approved", "Unapproved", "Missing", "Invalid"]
    message: str


def crd_api_approval_state(crd: CustomResourceDefinition) -> CrdApiApprovalState | None:
    """Check a CRD's `api-approved.kubernetes.io` annotation; None if its group is not protected."""
    if not f".{crd['spec']['group']}".endswith(_PROTECTED_GROUPS):
        return None
    annotation = annotations_of(crd).get(APPROVAL_ANNOTATION, "")
    if not annotation:
        return CrdApiApprovalState("Missing", f"{_REQUIREMENT}, {_REFERENCE}")
    if annotation.startswith("unapproved"):
        return CrdApiApprovalState("Unapproved", f'not approved: "{annotation}"')
    if _URL.fullmatch(annotation):
        return CrdApiApprovalState("Approved", f"approved in {annotation}")
    choices = 'with either a URL or a reason starting with "unapproved"'
    return CrdApiApprovalState("Invalid", f"{_REQUIREMENT} {choices}, {_REFERENCE}")
