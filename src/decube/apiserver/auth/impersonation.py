"""User impersonation, as with `kubectl --as`. Each impersonated attribute needs permission."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final
from urllib.parse import unquote

from decube.access.permissions import Attributes, Permission, denial_message
from decube.access.users import User, impersonated_groups, split_service_account_user_name
from decube.kit.errors import Denied, Unauthenticated
from decube.kube.errors import StatusError, bad_request

if TYPE_CHECKING:
    from decube.access.guard import Guard
    from decube.apiserver.http.request import ApiRequest

IMPERSONATION_HEADERS: Final = frozenset(
    {b"impersonate-user", b"impersonate-group", b"impersonate-uid"}
)
_EXTRA: Final = b"impersonate-extra-"
_GROUP: Final = "authentication.k8s.io"


def authorize_impersonation_headers(guard: Guard, user: User, request: ApiRequest) -> User:
    """Authorize the `Impersonate-*` headers, and return their user. Raises `StatusError`."""
    name, uid = (
        _decode_header_as_utf8(request.header(field))
        for field in (b"impersonate-user", b"impersonate-uid")
    )
    if not name:
        raise bad_request("groups and ids can be impersonated only together with a user")
    groups = tuple(map(_decode_header_as_utf8, request.header_values(b"impersonate-group")))
    extra = {
        unquote(field.removeprefix(_EXTRA).decode("latin-1")): tuple(
            map(_decode_header_as_utf8, request.header_values(field))
        )
        for field, _ in request.scope["headers"]
        if field.startswith(_EXTRA)
    }
    actions = [_impersonation_attributes("groups", group) for group in groups]
    actions += [_impersonation_attributes("uids", uid, _GROUP)] if uid else []
    actions += [
        _impersonation_attributes(f"userextras/{key}", value, _GROUP)
        for key in extra
        for value in extra[key]
    ]
    if service_account := split_service_account_user_name(name):
        namespace, account = service_account
        actions.insert(
            0, _impersonation_attributes("serviceaccounts", account, namespace=namespace)
        )
    else:
        actions.insert(0, _impersonation_attributes("users", name))
    for action in actions:
        _authorize_impersonation(guard, user, action)
    groups = impersonated_groups(name, groups)
    return User(name=name, groups=groups, uid=uid, method=user.method, extra=tuple(extra.items()))


def _decode_header_as_utf8(value: str) -> str:
    """Read a header's value as UTF-8, as Go sends it. Other clients send Latin-1."""
    try:
        return value.encode("latin-1").decode()
    except UnicodeDecodeError:
        return value


def _impersonation_attributes(
    resource: str, name: str, group: str = "", namespace: str = ""
) -> Attributes:
    return Attributes(Permission("impersonate", resource, group), namespace, name)


def _authorize_impersonation(guard: Guard, user: User, action: Attributes) -> None:
    try:
        guard.check(user, action)
    except (Denied, Unauthenticated) as error:
        permission = action.permission
        group_resource = f"{permission.resource.partition('/')[0]}.{permission.group}".removesuffix(
            "."
        )
        message = (
            f'{group_resource} "{action.name}" is forbidden: {denial_message(user.name, action)}'
        )
        raise StatusError("Forbidden", message) from error
