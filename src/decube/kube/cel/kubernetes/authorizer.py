"""Kubernetes' CEL library for authorization checks, available only in admission expressions.

    authorizer.group('apps').resource('deployments').namespace('web').check('update').allowed()

Each builder method returns a copy with one more request attribute; `check` calls the authorizer.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kube.cel.language.costs import (
    LITERAL_COSTS,
    CallCostEstimate,
    multiply_by_cost_factor,
    string_traversal_cost,
)
from decube.kube.cel.language.declarations import FunctionOverload, MemberOverload
from decube.kube.cel.language.types import BOOL, STRING, Type, struct_type
from decube.kube.cel.language.values import EvaluationError, OpaqueValue
from decube.kube.validation import formats

if TYPE_CHECKING:
    from collections.abc import Callable

AUTHORIZER: Final = struct_type("kubernetes.authorization.Authorizer")
RESOURCE_CHECK: Final = struct_type("kubernetes.authorization.ResourceCheck")
_PATH_CHECK: Final = struct_type("kubernetes.authorization.PathCheck")
_GROUP_CHECK: Final = struct_type("kubernetes.authorization.GroupCheck")
_DECISION: Final = struct_type("kubernetes.authorization.Decision")
_CHECK_COST: Final = 350_000


class AuthorizationCheckAttributes(NamedTuple):
    """The attributes of an authorization check that a CEL expression makes with `authorizer`."""

    service_account: tuple[str, str] | None = None
    path: str = ""
    group: str = ""
    resource: str = ""
    subresource: str = ""
    namespace: str = ""
    name: str = ""
    verb: str = ""


@dataclass(frozen=True, slots=True)
class _AuthorizationCheckBuilder(OpaqueValue):
    is_allowed: Callable[[AuthorizationCheckAttributes], bool]
    question: AuthorizationCheckAttributes


class Authorizer(_AuthorizationCheckBuilder):
    """The CEL variable `authorizer`, with which admission policies check permissions."""

    cel_type = AUTHORIZER


class ResourceCheckBuilder(_AuthorizationCheckBuilder):
    """An authorization check on a resource, such as CEL's `authorizer.requestResource`."""

    cel_type = RESOURCE_CHECK


class _NonResourceUrlCheckBuilder(_AuthorizationCheckBuilder):
    cel_type = _PATH_CHECK


class _ApiGroupCheckBuilder(_AuthorizationCheckBuilder):
    cel_type = _GROUP_CHECK


@dataclass(frozen=True, slots=True)
class _AuthorizationDecision(OpaqueValue):
    cel_type = _DECISION
    is_allowed: bool


def _declare_authorizer_builder_method(
    attribute: str, receiver: Type, result: type[_AuthorizationCheckBuilder]
) -> FunctionOverload:
    def set_check_attribute(
        check: _AuthorizationCheckBuilder, value: str
    ) -> _AuthorizationCheckBuilder:
        if attribute in ("path", "resource") and (not value or value.isspace()):
            raise EvaluationError(f"{attribute} must not be empty")
        return result(check.is_allowed, check.question._replace(**{attribute: value}))  # type: ignore[arg-type]

    return MemberOverload(attribute, [receiver, STRING], result.cel_type, set_check_attribute)


def _authorizer_for_service_account(
    authorizer: Authorizer, namespace: str, name: str
) -> Authorizer:
    if len(name) > formats.SUBDOMAIN_MAX or formats.subdomain(name):
        raise EvaluationError("Invalid service account name")
    if len(namespace) > formats.LABEL_MAX or formats.dns_label_error(namespace):
        raise EvaluationError("Invalid service account namespace")
    return Authorizer(
        authorizer.is_allowed, AuthorizationCheckAttributes(service_account=(namespace, name))
    )


def _run_authorization_check(
    check: _AuthorizationCheckBuilder, verb: str
) -> _AuthorizationDecision:
    return _AuthorizationDecision(check.is_allowed(check.question._replace(verb=verb)))


def _selector_parsing_cost(length: int) -> int:
    requirement_cost = LITERAL_COSTS["list"] + LITERAL_COSTS["struct"]
    return (
        LITERAL_COSTS["list"]
        + string_traversal_cost(length)
        + multiply_by_cost_factor(length, 0.5) * requirement_cost
    )


OVERLOADS: Final = (
    MemberOverload(
        "serviceAccount", [AUTHORIZER, STRING, STRING], AUTHORIZER, _authorizer_for_service_account
    ),
    _declare_authorizer_builder_method("path", AUTHORIZER, _NonResourceUrlCheckBuilder),
    _declare_authorizer_builder_method("group", AUTHORIZER, _ApiGroupCheckBuilder),
    _declare_authorizer_builder_method("resource", _GROUP_CHECK, ResourceCheckBuilder),
    *(
        _declare_authorizer_builder_method(name, RESOURCE_CHECK, ResourceCheckBuilder)
        for name in ("subresource", "namespace", "name")
    ),
    # RBAC does not look at selectors.
    *(
        MemberOverload(
            function,
            [RESOURCE_CHECK, STRING],
            RESOURCE_CHECK,
            lambda check, _: check,
            cost=lambda _, selector: _selector_parsing_cost(len(selector)),
            estimate=lambda operands: CallCostEstimate(
                _selector_parsing_cost(operands[1].size.max)
            ),
        )
        for function in ("fieldSelector", "labelSelector")
    ),
    *(
        MemberOverload(
            "check",
            [receiver, STRING],
            _DECISION,
            _run_authorization_check,
            cost=lambda *_: _CHECK_COST,
            estimate=lambda _: CallCostEstimate(_CHECK_COST),
            is_always_charged=True,
        )
        for receiver in (_PATH_CHECK, RESOURCE_CHECK)
    ),
    MemberOverload("allowed", [_DECISION], BOOL, lambda decision: decision.is_allowed),
    MemberOverload("reason", [_DECISION], STRING, lambda _: ""),
    MemberOverload("errored", [_DECISION], BOOL, lambda _: False),
    MemberOverload("error", [_DECISION], STRING, lambda _: ""),
)
