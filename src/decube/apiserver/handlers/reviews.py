"""Handles TokenReviews, SelfSubjectReviews and access reviews. None of them is stored."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, cast

import msgspec

from decube.access.guard import RequestCredentials
from decube.access.permissions import Attributes, Permission, Verb
from decube.access.users import AUTHENTICATED, User
from decube.apiserver.identity.account_tokens import TokenUserAndAudiences
from decube.apiserver.job_resources.kinds import to_job_permission
from decube.kit.errors import DecubeError, Denied, Unauthenticated
from decube.kit.offload import offload
from decube.kube.errors import bad_request, invalid
from decube.kube.field_errors import FieldErrorList
from decube.kube.validation.metadata import validate_selector_requirement
from decube.registry.cpu_cost import estimate_validation_cpu_cost
from decube.registry.decoding import decode_request_object

if TYPE_CHECKING:
    from decube.access.control import AlwaysOnGuard
    from decube.apiserver.auth.node_authorizer import NodeAuthorizer
    from decube.apiserver.http.request_info import ResourceRequest
    from decube.apiserver.identity.account_tokens import ServiceAccountAuthenticator
    from decube.kube.metadata import Object
    from decube.registry.options import WriteOptions

_GROUPS_MAX: Final = 10_000


class AuthReviewHandler:
    """Serves TokenReviews, SubjectAccessReviews and their variants."""

    def __init__(
        self,
        guard: AlwaysOnGuard,
        accounts: ServiceAccountAuthenticator,
        node_authorizer: NodeAuthorizer,
    ) -> None:
        self._guard = guard
        self._node_authorizer = node_authorizer
        self._accounts = accounts

    async def handle(
        self, target: ResourceRequest, user: User, sent: Object, options: WriteOptions
    ) -> Object:
        """Return a token or access review with its `status` filled in. Raises `StatusError`."""
        review = await offload(
            await estimate_validation_cpu_cost(target.kind, sent),
            decode_request_object,
            target.kind,
            sent,
            options,
        )
        if len(review.get("spec", {}).get("groups", ())) > _GROUPS_MAX:
            raise bad_request(f"a review can have at most {_GROUPS_MAX} groups")
        match target.kind.kind:
            case "SelfSubjectReview":
                status: Any = {"userInfo": _to_user_info(user)}
            case "TokenReview":
                status = await self._review_token(review["spec"])
            case "SelfSubjectRulesReview":
                status = self._self_subject_rules_review_status(
                    user, review["spec"].get("namespace", "")
                )
            case "SelfSubjectAccessReview":
                status = self._review_access(target, user, review["spec"])
            case "LocalSubjectAccessReview":
                _validate_local_subject_access_review(target, review["spec"])
                review["metadata"]["namespace"] = target.namespace
                status = self._review_access(
                    target, _subject_access_review_user(target, review), review["spec"]
                )
            case _:
                status = self._review_access(
                    target, _subject_access_review_user(target, review), review["spec"]
                )
        return {**review, "status": status}

    async def _review_token(self, spec: dict[str, Any]) -> dict[str, Any]:
        """Return the status of a TokenReview: the token's user, if an audience matches."""
        token = spec.get("token", "")
        if not token:
            raise bad_request("token is required for TokenReview in authentication")
        api_audiences = self._accounts.key.audiences
        audiences = tuple(spec.get("audiences") or api_audiences)
        try:
            identified = await self._accounts.authenticate_token(token, audiences)
            if identified is None:
                matched = tuple(audience for audience in audiences if audience in api_audiences)
                if not matched:
                    return {"user": {}}
                result = self._guard.authenticate(RequestCredentials(f"Bearer {token}", None, ""))
                user = result if isinstance(result, User) else await result
                identified = TokenUserAndAudiences(user, matched)
        except DecubeError as error:
            return {"user": {}, "error": error.message}
        user_info = _to_user_info(identified.user)
        return {"authenticated": True, "user": user_info, "audiences": identified.audiences}

    def _self_subject_rules_review_status(self, user: User, namespace: str) -> dict[str, Any]:
        """Return the status of a SelfSubjectRulesReview: the user's rules in a namespace."""
        if not namespace:
            raise bad_request("no namespace on request")
        rules = self._guard.rules_of(user, namespace)
        return {
            "resourceRules": [msgspec.to_builtins(rule) for rule in rules if rule.resources],
            "nonResourceRules": [
                msgspec.to_builtins(rule) for rule in rules if rule.non_resource_urls
            ],
            "incomplete": False,
        }

    def _review_access(
        self, target: ResourceRequest, user: User, spec: dict[str, Any]
    ) -> dict[str, Any]:
        """Return the status of an access review: whether the user is allowed, or why not."""
        try:
            self._guard.check(user, _access_review_attributes(target, spec))
        except (Denied, Unauthenticated) as error:
            attributes = spec.get("resourceAttributes") or {}
            if not self._node_authorizer.allows_subject_access_review(user, attributes):
                return {"allowed": False, "reason": error.message}
        return {"allowed": True}


def _access_review_attributes(target: ResourceRequest, spec: dict[str, Any]) -> Attributes:
    path, attributes = spec.get("nonResourceAttributes"), spec.get("resourceAttributes")
    if path is not None and attributes is None:
        return Attributes(Permission(path.get("verb", ""), ""), path=path.get("path", ""))
    if path is not None or attributes is None:
        errors = FieldErrorList()
        errors.invalid(
            "spec",
            path,
            "exactly one of nonResourceAttributes or resourceAttributes must be specified",
        )
        raise invalid(target.kind, "", errors)
    if errors := _validate_selectors(attributes):
        raise invalid(target.kind, "", errors)
    suffix = f"/{attributes['subresource']}" if attributes.get("subresource") else ""
    permission = Permission(
        cast("Verb", attributes.get("verb", "*")),
        f"{attributes.get('resource', '*')}{suffix}",
        attributes.get("group", ""),
    )
    action = Attributes(permission, attributes.get("namespace", ""), attributes.get("name", ""))
    return to_job_permission(action)


def _validate_selectors(attributes: Object) -> FieldErrorList:
    """Validate the selectors of an access review. They do not affect its result."""
    errors = FieldErrorList()
    for name in sorted(attributes.keys() & {"fieldSelector", "labelSelector"}):
        path = f"spec.resourceAttributes.{name}"
        raw, requirements = (
            attributes[name].get("rawSelector"),
            attributes[name].get("requirements", ()),
        )
        if raw and requirements:
            errors.invalid(
                f"{path}.rawSelector", raw, "may not specified at the same time as requirements"
            )
        if not raw and not requirements:
            detail = f"when {path} is specified, requirements or rawSelector is required"
            errors.required(f"{path}.requirements", detail)
        for index, requirement in enumerate(requirements):
            entry, found = f"{path}.requirements[{index}]", FieldErrorList()
            is_field = name == "fieldSelector"
            if is_field and not requirement.get("key"):
                errors.required(f"{entry}.key", "must be specified")
            validate_selector_requirement(requirement, entry, found, allow_any_value=is_field)
            # A newer client may know more operators, and the key of a field is not a label's.
            ignored = (".operator", ".key") if is_field else ".operator"
            for error in found:
                if not error.field.endswith(ignored):
                    errors.append(error)
    return errors


def _validate_local_subject_access_review(target: ResourceRequest, spec: dict[str, Any]) -> None:
    """Validate that a LocalSubjectAccessReview stays in its namespace. Raises `StatusError`."""
    errors, attributes = FieldErrorList(), spec.get("resourceAttributes")
    if attributes is not None and attributes.get("namespace", "") != target.namespace:
        field = "spec.resourceAttributes.namespace"
        errors.invalid(field, attributes.get("namespace", ""), "must match metadata.namespace")
    if path := spec.get("nonResourceAttributes"):
        errors.invalid("spec.nonResourceAttributes", path, "disallowed on this kind of request")
    if errors:
        raise invalid(target.kind, "", errors)


def _subject_access_review_user(target: ResourceRequest, review: Object) -> User:
    """Return the user that a SubjectAccessReview asks about. Raises `StatusError`."""
    spec = review["spec"]
    if not spec.get("user") and not spec.get("groups"):
        errors = FieldErrorList()
        errors.invalid("spec.user", "", "at least one of user or group must be specified")
        raise invalid(target.kind, "", errors)
    groups = tuple(spec.get("groups", ()))
    return User(name=spec.get("user", ""), groups=groups, uid=spec.get("uid", ""), method="token")


def _to_user_info(user: User) -> dict[str, Any]:
    groups = user.groups if AUTHENTICATED in user.groups else (*user.groups, AUTHENTICATED)
    info = {
        "username": user.name,
        "uid": user.uid,
        "groups": msgspec.to_builtins(groups),
        "extra": dict(user.extra),
    }
    return {name: value for name, value in info.items() if value}
