"""Questions about users and permissions. They look like objects, but nothing is stored."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, cast

import msgspec

from decube.access.guard import Presented
from decube.access.permissions import Attributes, Permission
from decube.access.users import AUTHENTICATED, User
from decube.kit.errors import DecubeError, Denied, Unauthenticated
from decube.kit.offload import offload
from decube.parts.orchestrator.identity.account_tokens import Identified
from decube.parts.orchestrator.identity.token_key import ISSUER
from decube.parts.orchestrator.model.errors import bad_request, invalid
from decube.parts.orchestrator.model.field_errors import FieldErrors
from decube.parts.orchestrator.registry.decoding import decode_request_object
from decube.parts.orchestrator.registry.weights import weight_of

if TYPE_CHECKING:
    from decube.access.always_on import AlwaysOn
    from decube.access.permissions import Verb
    from decube.parts.orchestrator.apiserver.request import Target
    from decube.parts.orchestrator.identity.account_tokens import AccountTokens
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.options import WriteOptions

_GROUPS: Final = ("authentication.k8s.io", "authorization.k8s.io")
_GROUPS_MAX: Final = 10_000


def is_review(target: Target) -> bool:
    """Return whether a request asks a question."""
    return target.kind.group in _GROUPS


class Reviews:
    """Answers questions with the guard of the API."""

    def __init__(self, guard: AlwaysOn, accounts: AccountTokens) -> None:
        self._guard = guard
        self._accounts = accounts

    async def answer(
        self, target: Target, user: User, sent: Object, options: WriteOptions
    ) -> Object:
        """Return the question with its answer as its status. Raises `Refused`."""
        item = await offload(
            await weight_of(target.kind, sent), decode_request_object, target.kind, sent, options
        )
        if len(item.get("spec", {}).get("groups", ())) > _GROUPS_MAX:
            raise bad_request(f"a review can have at most {_GROUPS_MAX} groups")
        match target.kind.kind:
            case "SelfSubjectReview":
                status: Any = {"userInfo": _user_info(user)}
            case "TokenReview":
                status = await self._identify(item["spec"])
            case "SelfSubjectRulesReview":
                status = self._rules(user, item["spec"].get("namespace", ""))
            case "SelfSubjectAccessReview":
                status = self._decide(target, user, item["spec"])
            case "LocalSubjectAccessReview":
                _check_local(target, item["spec"])
                status = self._decide(target, _subject(target, item), item["spec"])
            case _:
                status = self._decide(target, _subject(target, item), item["spec"])
        return {**item, "status": status}

    async def _identify(self, spec: dict[str, Any]) -> dict[str, Any]:
        """Return whose token this is, if it is for one of the audiences."""
        token = spec.get("token", "")
        if not token:
            raise bad_request("token is required for TokenReview in authentication")
        audiences = tuple(spec.get("audiences") or (ISSUER,))
        try:
            identified = await self._accounts.identify(token, audiences)
            if identified is None:
                if ISSUER not in audiences:
                    return {"user": {}}
                found = self._guard.authenticate(Presented(f"Bearer {token}", None, ""))
                user = found if isinstance(found, User) else await found
                identified = Identified(user, (ISSUER,))
        except DecubeError as error:
            return {"user": {}, "error": error.message}
        found_info = _user_info(identified.user)
        return {"authenticated": True, "user": found_info, "audiences": identified.audiences}

    def _rules(self, user: User, namespace: str) -> dict[str, Any]:
        """Return everything that a user may do in a namespace."""
        if not namespace:
            raise bad_request("no namespace on request")
        rules = self._guard.rules_of(user, namespace)
        return {
            "resourceRules": [msgspec.to_builtins(one) for one in rules if one.resources],
            "nonResourceRules": [
                msgspec.to_builtins(one) for one in rules if one.non_resource_urls
            ],
            "incomplete": False,
        }

    def _decide(self, target: Target, user: User, spec: dict[str, Any]) -> dict[str, Any]:
        """Return whether a user may do something."""
        try:
            self._guard.check(user, _wanted(target, spec))
        except (Denied, Unauthenticated) as error:
            return {"allowed": False, "reason": error.message}
        return {"allowed": True}


def _wanted(target: Target, spec: dict[str, Any]) -> Attributes:
    if path := spec.get("nonResourceAttributes"):
        return Attributes(Permission(path.get("verb", ""), ""), path=path.get("path", ""))
    wanted = spec.get("resourceAttributes")
    if wanted is None:
        causes = FieldErrors()
        causes.invalid(
            "spec.resourceAttributes",
            None,
            "exactly one of nonResourceAttributes or resourceAttributes must be specified",
        )
        raise invalid(target.kind, "", causes)
    part = f"/{wanted['subresource']}" if wanted.get("subresource") else ""
    permission = Permission(
        cast("Verb", wanted.get("verb", "*")),
        f"{wanted.get('resource', '*')}{part}",
        wanted.get("group", ""),
    )
    return Attributes(permission, wanted.get("namespace", ""), wanted.get("name", ""))


def _check_local(target: Target, spec: dict[str, Any]) -> None:
    """Check that a question is about the namespace in which its user may ask. Raises `Refused`."""
    causes, wanted = FieldErrors(), spec.get("resourceAttributes")
    if wanted is not None and wanted.get("namespace", "") != target.namespace:
        field = "spec.resourceAttributes.namespace"
        causes.invalid(field, wanted.get("namespace", ""), "must match metadata.namespace")
    if path := spec.get("nonResourceAttributes"):
        causes.invalid("spec.nonResourceAttributes", path, "disallowed on this kind of request")
    if causes:
        raise invalid(target.kind, "", causes)


def _subject(target: Target, item: Object) -> User:
    """Return the user that a question is about."""
    spec = item["spec"]
    if not spec.get("user") and not spec.get("groups"):
        causes = FieldErrors()
        causes.invalid("spec.user", "", "at least one of user or group must be specified")
        raise invalid(target.kind, "", causes)
    groups = tuple(spec.get("groups", ()))
    return User(name=spec.get("user", ""), groups=groups, uid=spec.get("uid", ""), method="token")


def _user_info(user: User) -> dict[str, Any]:
    groups = user.groups if AUTHENTICATED in user.groups else (*user.groups, AUTHENTICATED)
    info = {
        "username": user.name,
        "uid": user.uid,
        "groups": msgspec.to_builtins(groups),
        "extra": dict(user.extra),
    }
    return {name: value for name, value in info.items() if value}
