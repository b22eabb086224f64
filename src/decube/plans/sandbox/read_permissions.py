"""What the rules of `decube why` may read in a sandbox.

They get the permissions of the plan's user. A filter of the report would not do: the reason and
the text of a finding can tell about other objects than its subject.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.access.users import User
from decube.apiserver.http.request_info import ResourceRequest
from decube.kube import kinds
from decube.kube.errors import StatusError
from decube.kube.metadata import annotations_of, namespace_of
from decube.model.https import ISSUER_KEY

if TYPE_CHECKING:
    from decube.kube.kinds import ResourceKind
    from decube.plans.sandbox.control_plane import ControlPlane


class ReadPermissions:
    """The user's permissions, except for the Secrets of certificates that DeCube issues.

    A sandbox issues none and lacks the values of the others, so all would seem to be missing.
    """

    def __init__(self, plane: ControlPlane) -> None:
        self._access, self._unread = plane.access, plane.settings.unread
        self._user = User(name=plane.identity.name, groups=plane.identity.groups, method="internal")
        self._certificates = {
            (namespace_of(ingress), tls["secretName"])
            for ingress in plane.objects(kinds.INGRESSES)
            if ISSUER_KEY in annotations_of(ingress)
            for tls in ingress["spec"].get("tls") or ()
            if tls.get("secretName")
        }

    def may_check(self, kind: ResourceKind, namespace: str, name: str) -> bool:
        """Like `may_read`, but False for what the copy lacks: it would seem to be missing."""
        return kind.group_resource not in self._unread and self.may_read(kind, namespace, name)

    def may_read(self, kind: ResourceKind, namespace: str, name: str) -> bool:
        """Return whether a rule may get an object, or without a name list them."""
        if kind is kinds.SECRETS and (namespace, name) in self._certificates:
            return False
        target = ResourceRequest(kind, "get" if name else "list", namespace, name)
        try:
            self._access.authorize(self._user, target)
        except StatusError:
            return False
        return True
