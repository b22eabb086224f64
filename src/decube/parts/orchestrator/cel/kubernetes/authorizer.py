"""Kubernetes' library for authorization checks, which only admission has a variable for.

    authorizer.group('apps').resource('deployments').namespace('web').check('update').allowed()

Each method returns a copy of the question with one more attribute, and `check` asks it.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.parts.orchestrator.cel.language.costs import (
    LITERAL_COSTS,
    Estimate,
    scale,
    traversal_cost,
)
from decube.parts.orchestrator.cel.language.declarations import MemberOverload, Overload
from decube.parts.orchestrator.cel.language.types import BOOL, STRING, Type, struct
from decube.parts.orchestrator.cel.language.values import EvaluationError, OpaqueValue
from decube.parts.orchestrator.validation import formats

if TYPE_CHECKING:
    from collections.abc import Callable

AUTHORIZER: Final = struct("kubernetes.authorization.Authorizer")
RESOURCE_CHECK: Final = struct("kubernetes.authorization.ResourceCheck")
_PATH_CHECK: Final = struct("kubernetes.authorization.PathCheck")
_GROUP_CHECK: Final = struct("kubernetes.authorization.GroupCheck")
_DECISION: Final = struct("kubernetes.authorization.Decision")
_CHECK_COST: Final = 350_000


class AccessQuestion(NamedTuple):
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
class _Check(OpaqueValue):
    is_allowed: Callable[[AccessQuestion], bool]
    question: AccessQuestion


class Authorizer(_Check):
    """The CEL variable `authorizer`, with which admission policies check permissions."""

    cel_type = AUTHORIZER


class ResourceCheck(_Check):
    """An authorization check on a resource, such as CEL's `authorizer.requestResource`."""

    cel_type = RESOURCE_CHECK


class _PathCheck(_Check):
    cel_type = _PATH_CHECK


class _GroupCheck(_Check):
    cel_type = _GROUP_CHECK


@dataclass(frozen=True, slots=True)
class _Decision(OpaqueValue):
    cel_type = _DECISION
    is_allowed: bool


def _setter(attribute: str, receiver: Type, result: type[_Check]) -> Overload:
    def set_attribute(check: _Check, value: str) -> _Check:
        if attribute in ("path", "resource") and (not value or value.isspace()):
            raise EvaluationError(f"{attribute} must not be empty")
        return result(check.is_allowed, check.question._replace(**{attribute: value}))  # type: ignore[arg-type]

    return MemberOverload(attribute, [receiver, STRING], result.cel_type, set_attribute)


def _as_service_account(authorizer: Authorizer, namespace: str, name: str) -> Authorizer:
    if len(name) > formats.SUBDOMAIN_MAX or formats.subdomain(name):
        raise EvaluationError("Invalid service account name")
    if len(namespace) > formats.LABEL_MAX or formats.dns_label_error(namespace):
        raise EvaluationError("Invalid service account namespace")
    return Authorizer(authorizer.is_allowed, AccessQuestion(service_account=(namespace, name)))


def _decide(check: _Check, verb: str) -> _Decision:
    return _Decision(check.is_allowed(check.question._replace(verb=verb)))


def _cost_of_selector(length: int) -> int:
    requirement_cost = LITERAL_COSTS["list"] + LITERAL_COSTS["struct"]
    return LITERAL_COSTS["list"] + traversal_cost(length) + scale(length, 0.5) * requirement_cost


OVERLOADS: Final = (
    MemberOverload("serviceAccount", [AUTHORIZER, STRING, STRING], AUTHORIZER, _as_service_account),
    _setter("path", AUTHORIZER, _PathCheck),
    _setter("group", AUTHORIZER, _GroupCheck),
    _setter("resource", _GROUP_CHECK, ResourceCheck),
    *(
        _setter(name, RESOURCE_CHECK, ResourceCheck)
        for name in ("subresource", "namespace", "name")
    ),
    # RBAC does not look at selectors.
    *(
        MemberOverload(
            function,
            [RESOURCE_CHECK, STRING],
            RESOURCE_CHECK,
            lambda check, _: check,
            cost=lambda _, selector: _cost_of_selector(len(selector)),
            estimate=lambda operands: Estimate(_cost_of_selector(operands[1].size.max)),
        )
        for function in ("fieldSelector", "labelSelector")
    ),
    *(
        MemberOverload(
            "check",
            [receiver, STRING],
            _DECISION,
            _decide,
            cost=lambda *_: _CHECK_COST,
            estimate=lambda _: Estimate(_CHECK_COST),
            is_always_charged=True,
        )
        for receiver in (_PATH_CHECK, RESOURCE_CHECK)
    ),
    MemberOverload("allowed", [_DECISION], BOOL, lambda decision: decision.is_allowed),
    MemberOverload("reason", [_DECISION], STRING, lambda _: ""),
    MemberOverload("errored", [_DECISION], BOOL, lambda _: False),
    MemberOverload("error", [_DECISION], STRING, lambda _: ""),
)
