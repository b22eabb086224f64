"""The REST routes of roles and bindings, and of grants for single users.

/api/v1/access/roles                                  also clusterroles, and their bindings
/api/v1/access/grants?role=view&user=ada              in all namespaces
/api/v1/access/namespaces/web/grants?role=edit&group=web-team
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Annotated, Any, Final

from msgspec import UNSET

from decube.access.authorization.types import GROUP, Subject
from decube.api.access_control.bodies import (
    Granted,
    GrantPreview,
    Policy,
    PolicyList,
    Revoked,
    item_of,
    policy_of,
)
from decube.api.access_control.policies import KINDS, Policies
from decube.api.access_control.rest import ROOT
from decube.api.access_control.reviews import acting_user
from decube.kit.errors import Invalid
from decube.model.names import ALL_NAMESPACES, NAMESPACE_DEFAULT, Namespace
from decube.serving.rest.access import set_object, user_of
from decube.serving.rest.asgi import ASGIApp, Scope
from decube.serving.rest.parameters import ContinueToken, Query
from decube.serving.rest.permissions import RoutePermission, needs
from decube.serving.rest.responses import Deleted, json_response
from decube.serving.rest.routing import STORE_ERRORS, Endpoint, delete, get, put

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.access.control import AccessControl
    from decube.access.permissions import Verb
    from decube.objects.kind import Kind

_ROLE_EXAMPLE: Final = {"rules": [{"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]}]}
_BINDING_EXAMPLE: Final = {
    "roleRef": {"kind": "ClusterRole", "name": "view"},
    "subjects": [{"kind": "User", "name": "ada"}],
}

PolicyNamespace = Annotated[str, Query("The namespace.")]
ReadNamespace = Annotated[str, Query("The namespace.", strip=True)]
NamespaceFilter = Annotated[str, Query("The namespace; `*` lists all.", strip=True)]
RoleName = Annotated[
    str,
    Query("A ClusterRole, such as `view`, `edit`, `admin` or `cluster-admin`.", required=True),
]


def policy_endpoints(policies: Policies, control: AccessControl) -> Iterator[Endpoint]:
    """Yield the endpoints of the four RBAC kinds, and those of grants."""
    for kind in KINDS.values():
        yield from _PolicyRoutes(policies, control, kind).endpoints()
    yield from _GrantRoutes(policies, control).endpoints()


class _PolicyRoutes:
    """The handlers of one RBAC kind: Role, ClusterRole, RoleBinding or ClusterRoleBinding."""

    def __init__(self, policies: Policies, control: AccessControl, kind: Kind[Any]) -> None:
        self._policies = policies
        self._control = control
        self._kind = kind

    def endpoints(self) -> Iterator[Endpoint]:
        kind = self._kind
        title = kind.api.kind if kind.api else ""
        collection, item = f"{ROOT}/{kind.resource}", f"{ROOT}/{kind.resource}/{{name}}"
        example = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": title}
        fixed_arguments = {} if kind.is_namespaced else {"namespace": ""}
        yield get(
            collection,
            self._needs("list", name=""),
            operation_id=f"list{title}s",
            errors=(410, *STORE_ERRORS),
        ).bind(self.list_policies, **fixed_arguments)
        yield get(
            item, self._needs("get"), operation_id=f"get{title}", errors=(404, *STORE_ERRORS)
        ).bind(self.get_policy, **fixed_arguments)
        yield put(
            item,
            self._needs("update"),
            operation_id=f"apply{title}",
            example={**example, **(_BINDING_EXAMPLE if "Binding" in title else _ROLE_EXAMPLE)},
            other_statuses=(201,),
            response=Policy,
            errors=(404, 409, *STORE_ERRORS),
        ).bind(self.apply_policy, **fixed_arguments)
        yield delete(
            item, self._needs("delete"), operation_id=f"delete{title}", errors=(409, *STORE_ERRORS)
        ).bind(self.delete_policy, **fixed_arguments)

    async def list_policies(
        self, continue_token: ContinueToken = "", namespace: NamespaceFilter = ""
    ) -> PolicyList:
        """List the roles or bindings of this kind."""
        namespace = self._with_default(namespace)
        selected = None if namespace in ("", ALL_NAMESPACES) else Namespace(namespace)
        page = await self._policies.list(self._kind.resource, selected, continue_token)
        return PolicyList([policy_of(self._kind, item) for item in page.items], page.continue_token)

    async def get_policy(self, name: str, namespace: ReadNamespace = "") -> Policy:
        """Read a role or binding."""
        stored = await self._policies.get(self._kind.resource, self._with_default(namespace), name)
        return policy_of(self._kind, stored)

    async def apply_policy(
        self, scope: Scope, name: str, body: Policy, namespace: PolicyNamespace = ""
    ) -> ASGIApp:
        """Create or replace a role or binding.

        Users can only grant what they may do themselves.
        """
        desired = item_of(self._kind, body, self._with_default(namespace), name)
        user = acting_user(self._control, user_of(scope))
        applied = await self._policies.apply(user, self._kind.resource, desired)
        return json_response(201 if applied.is_new else 200, policy_of(self._kind, applied.item))

    async def delete_policy(self, name: str, namespace: PolicyNamespace = "") -> Deleted:
        """Delete a role or binding.

        Built-in ones are created again.
        """
        namespace = self._with_default(namespace)
        return Deleted(await self._policies.delete(self._kind.resource, namespace, name))

    def _needs(self, verb: Verb, name: str = "name") -> RoutePermission:
        kind = self._kind
        return needs(
            verb,
            kind.resource,
            group=GROUP,
            name=name,
            namespace="query" if kind.is_namespaced else "",
        )

    def _with_default(self, namespace: str) -> str:
        return (namespace or NAMESPACE_DEFAULT) if self._kind.is_namespaced else ""


class _GrantRoutes:
    """The handlers of grants, which bind one subject to a ClusterRole."""

    def __init__(self, policies: Policies, control: AccessControl) -> None:
        self._policies = policies
        self._control = control

    def endpoints(self) -> Iterator[Endpoint]:
        grant = partial(put, errors=(404, 409, *STORE_ERRORS))
        preview = partial(get, errors=STORE_ERRORS)
        revoke = partial(delete, errors=(409, *STORE_ERRORS))
        path = f"{ROOT}/grants"
        to = partial(needs, resource="clusterrolebindings", group=GROUP)
        yield grant(path, to("create"), operation_id="grantEverywhere").bind(
            self.grant, namespace=""
        )
        yield preview(f"{path}/preview", to("create"), operation_id="previewGrantEverywhere").bind(
            self.preview, namespace=""
        )
        yield revoke(path, to("delete"), operation_id="revokeEverywhere").bind(
            self.revoke, namespace=""
        )
        path = f"{ROOT}/namespaces/{{namespace}}/grants"
        to = partial(needs, resource="rolebindings", group=GROUP, namespace="path")
        yield grant(path, to("create"), operation_id="grantInNamespace").bind(self.grant)
        yield preview(f"{path}/preview", to("create"), operation_id="previewGrantInNamespace").bind(
            self.preview
        )
        yield revoke(path, to("delete"), operation_id="revokeInNamespace").bind(self.revoke)

    async def grant(
        self,
        scope: Scope,
        *,
        role: RoleName = "",
        user: str = "",
        group: str = "",
        namespace: str,
    ) -> Granted:
        """Give a role to a user or a group."""
        subject = _validated_subject(scope, role, user, group)
        if subject.name.isspace():  # Not for `revoke`, as a binding can have such a name.
            raise Invalid("the name has only spaces", field="user" if user else "group")
        way_to_root = await self._policies.grant(
            acting_user(self._control, user_of(scope)), role, subject, namespace
        )
        return Granted(root_on_nodes=way_to_root or UNSET)

    async def preview(self, *, role: RoleName = "", namespace: str) -> GrantPreview:
        """Tell whether a role would amount to root on the nodes."""
        return GrantPreview(await self._policies.find_way_to_root(role, namespace))

    async def revoke(
        self,
        scope: Scope,
        *,
        role: RoleName = "",
        user: str = "",
        group: str = "",
        namespace: str,
    ) -> Revoked:
        """Take a role from a user or a group."""
        subject = _validated_subject(scope, role, user, group)
        return Revoked(await self._policies.revoke(role, subject, namespace))


def _validated_subject(scope: Scope, role: str, user: str, group: str) -> Subject:
    """Validate a grant, name it in the audit log, and return its subject. Raises `Invalid`."""
    if not role:
        raise Invalid("role is required, such as view, edit or admin", field="role")
    if bool(user) == bool(group):
        raise Invalid("give either a user or a group", field="user")
    subject = Subject("User", user, GROUP) if user else Subject("Group", group, GROUP)
    set_object(scope, f"{role} {subject.kind.lower()}/{subject.name}")
    return subject
