"""The routes of roles and bindings, and of grants for single users.

/api/v1/access/roles                                  also clusterroles, and their bindings
/api/v1/access/grants?role=view&user=ada              in all namespaces
/api/v1/access/namespaces/web/grants?role=edit&group=web-team
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from litestar import delete, get, put
from litestar.params import RawBody
from litestar.types import ASGIApp, Scope

from decube.access.authorization.types import GROUP, Subject
from decube.kit.errors import Invalid
from decube.model.names import ALL_NAMESPACES, NAMESPACE_DEFAULT, Namespace
from decube.parts.access.api.rest import ROOT
from decube.parts.access.api.shapes import (
    Granted,
    Policy,
    PolicyList,
    Revoked,
    item_of,
    policy_of,
)
from decube.parts.access.policies import KINDS
from decube.parts.access.questions import acting_user
from decube.serving.rest.access import set_object, user_of
from decube.serving.rest.bodies import BodyReader
from decube.serving.rest.permissions import needs
from decube.serving.rest.queries import read_query
from decube.serving.rest.responses import Deleted, json_response

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from litestar.handlers import HTTPRouteHandler

    from decube.access.control import AccessControl
    from decube.access.permissions import Verb
    from decube.access.users import User
    from decube.objects.kind import Kind
    from decube.parts.access.policies import Policies
    from decube.serving.rest.permissions import Needs

GRANTS: Final = f"{ROOT}/grants"
GRANTS_IN: Final = f"{ROOT}/namespaces/{{namespace:str}}/grants"
GRANT: Final = ("role", "user", "group")

_OK, _CREATED = 200, 201
_policies = BodyReader(Policy)


class PolicyRoutes:
    """Request handlers."""

    def __init__(self, policies: Policies, control: AccessControl) -> None:
        self._policies = policies
        self._control = control

    def handlers(self) -> list[HTTPRouteHandler]:
        """Return what the application routes to."""
        found = [handler for kind in KINDS.values() for handler in self._handlers_of(kind)]
        for path, resource, place in (
            (GRANTS, "clusterrolebindings", ""),
            (GRANTS_IN, "rolebindings", "path"),
        ):

            def to(verb: Verb, resource: str = resource, place: Any = place) -> dict[str, Needs]:  # noqa: ANN401
                return needs(verb, resource, group=GROUP, namespace=place)

            found += [
                put(path, opt=to("create"))(self.grant),
                delete(path, status_code=_OK, opt=to("delete"))(self.revoke),
            ]
        return found

    def _handlers_of(self, kind: Kind[Any]) -> list[HTTPRouteHandler]:
        routes = _KindRoutes(self._policies, kind, self._user_of)
        every = f"{ROOT}/{kind.resource}"
        one = f"{every}/{{name:str}}"

        def to(verb: Verb, name: str = "name") -> dict[str, Needs]:
            place: Any = "query" if kind.is_namespaced else ""
            return needs(verb, kind.resource, group=GROUP, name=name, namespace=place)

        return [
            get(every, opt=to("list", ""))(routes.list_policies),
            get(one, opt=to("get"))(routes.get_policy),
            put(one, opt=to("update"))(routes.apply_policy),
            delete(one, status_code=_OK, opt=to("delete"))(routes.delete_policy),
        ]

    async def grant(self, scope: Scope) -> ASGIApp:
        """Give a role to a user or a group."""
        role, subject = _grant_in(read_query(scope, GRANT))
        set_object(scope, f"{role} {subject.kind.lower()}/{subject.name}")
        namespace = scope["path_params"].get("namespace", "")
        await self._policies.grant(self._user_of(scope), role, subject, namespace)
        return json_response(_OK, Granted())

    async def revoke(self, scope: Scope) -> ASGIApp:
        """Take a role from a user or a group."""
        role, subject = _grant_in(read_query(scope, GRANT))
        set_object(scope, f"{role} {subject.kind.lower()}/{subject.name}")
        namespace = scope["path_params"].get("namespace", "")
        return json_response(_OK, Revoked(await self._policies.revoke(role, subject, namespace)))

    def _user_of(self, scope: Scope) -> User:
        return acting_user(self._control, user_of(scope))


class _KindRoutes:
    """Request handlers of one kind."""

    def __init__(
        self, policies: Policies, kind: Kind[Any], requesting_user: Callable[[Scope], User]
    ) -> None:
        self._policies = policies
        self._kind = kind
        self._user_of = requesting_user

    async def list_policies(self, scope: Scope) -> ASGIApp:
        """Read a page."""
        parameters = read_query(scope, ("continue", *self._place()))
        given = self._namespace(parameters)
        namespace = None if given in ("", ALL_NAMESPACES) else Namespace(given)
        page = await self._policies.list(
            self._kind.resource, namespace, parameters.get("continue", "")
        )
        items = [policy_of(self._kind, item) for item in page.items]
        return json_response(_OK, PolicyList(items, page.continue_token))

    async def get_policy(self, scope: Scope) -> ASGIApp:
        """Read one."""
        namespace = self._namespace(read_query(scope, self._place()))
        name = scope["path_params"]["name"]
        item = await self._policies.get(self._kind.resource, namespace, name)
        return json_response(_OK, policy_of(self._kind, item))

    async def apply_policy(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Create or replace one."""
        namespace = self._namespace(read_query(scope, self._place()))
        policy = await _policies.read_large(scope, body)
        item = item_of(self._kind, policy, namespace, scope["path_params"]["name"])
        applied = await self._policies.apply(self._user_of(scope), self._kind.resource, item)
        return json_response(
            _CREATED if applied.is_new else _OK, policy_of(self._kind, applied.item)
        )

    async def delete_policy(self, scope: Scope) -> ASGIApp:
        """Delete one."""
        namespace = self._namespace(read_query(scope, self._place()))
        name = scope["path_params"]["name"]
        return json_response(
            _OK, Deleted(await self._policies.delete(self._kind.resource, namespace, name))
        )

    def _place(self) -> tuple[str, ...]:
        return ("namespace",) if self._kind.is_namespaced else ()

    def _namespace(self, parameters: Mapping[str, str]) -> str:
        if not self._kind.is_namespaced:
            return ""
        return parameters.get("namespace") or NAMESPACE_DEFAULT


def _grant_in(parameters: Mapping[str, str]) -> tuple[str, Subject]:
    """Return the role and the subject that a query names. Raises `Invalid`."""
    role, user, group = (parameters.get(name, "") for name in GRANT)
    if not role:
        raise Invalid("role is required, such as view, edit or admin", field="role")
    if bool(user) == bool(group):
        raise Invalid("give either a user or a group", field="user")
    return role, Subject("User", user, GROUP) if user else Subject("Group", group, GROUP)
