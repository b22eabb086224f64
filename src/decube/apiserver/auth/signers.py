"""Authorizes the use of a certificate signer's name, like the `Certificate...` admission plugins.

The permission to write an object is not enough to speak for its signer. That needs the verb
`approve`, `sign` or `attest` on the resource `signers`, with the signer's name or `DOMAIN/*`.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final, cast

from decube.access.permissions import Attributes, Permission
from decube.kit.errors import Denied, Unauthenticated
from decube.kube.errors import forbidden, invalid
from decube.kube.field_errors import FieldErrorList
from decube.kube.kinds import (
    CERTIFICATE_SIGNING_REQUESTS,
    CLUSTER_TRUST_BUNDLES,
    POD_CERTIFICATE_REQUESTS,
)
from decube.kube.metadata import labels_of, name_of

if TYPE_CHECKING:
    from decube.access.control import AlwaysOnGuard
    from decube.access.permissions import Verb
    from decube.access.users import User
    from decube.apiserver.http.request_info import ResourceRequest
    from decube.kube.metadata import Object

CERTIFICATES_GROUP: Final = CERTIFICATE_SIGNING_REQUESTS.group


class SignerAuthorizer:
    """Checks a user's permission for the `signerName` of a CSR or a ClusterTrustBundle."""

    def __init__(self, guard: AlwaysOnGuard) -> None:
        self._guard = guard

    async def authorize_write(
        self, user: User, target: ResourceRequest, obj: Object, old: Object | None
    ) -> None:
        """Authorize a write in the group `certificates.k8s.io`. Raises `StatusError`."""
        kind, name, signer = target.kind, name_of(obj), obj["spec"].get("signerName", "")
        if kind is CLUSTER_TRUST_BUNDLES:
            # Pods select bundles by their labels.
            is_same = old is not None and (obj["spec"], labels_of(obj)) == (
                old["spec"],
                labels_of(old),
            )
            if (
                signer
                and not is_same
                and not self._is_allowed_to_use_signer(user, "attest", signer)
            ):
                raise forbidden(
                    kind, name, f'user not permitted to attest for signerName "{signer}"'
                )
            return
        verb = "approve" if target.subresource == "approval" else "sign"
        is_same = old is None or obj.get("status") == old.get("status")
        if (verb == "sign" and is_same) or self._is_allowed_to_use_signer(user, verb, signer):
            return
        if kind is POD_CERTIFICATE_REQUESTS:
            errors = FieldErrorList()
            detail = f'User "{user.name}" is not permitted to "sign" for signer "{signer}"'
            errors.forbidden("spec.signerName", detail)
            raise invalid(kind, name, errors)
        message = f'user not permitted to {verb} requests with signerName "{signer}"'
        raise forbidden(kind, name, message)

    def _is_allowed_to_use_signer(self, user: User, verb: str, signer: str) -> bool:
        permission = Permission(cast("Verb", verb), "signers", CERTIFICATES_GROUP)
        for name in (signer, f"{signer.partition('/')[0]}/*"):
            with suppress(Denied, Unauthenticated):
                self._guard.check(user, Attributes(permission, name=name))
                return True
        return False
