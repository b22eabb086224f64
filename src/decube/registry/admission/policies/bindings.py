"""Joins admission policies with their bindings, and resolves the bindings' `paramRef`."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

import structlog

from decube.kube.api import (
    MutatingAdmissionPolicy,
    MutatingAdmissionPolicyBinding,
    ValidatingAdmissionPolicy,
    ValidatingAdmissionPolicyBinding,
)
from decube.kube.metadata import Object, labels_of, name_of
from decube.model.selector import read_selector
from decube.registry.admission.matching import (
    RequestMatcher,
    index_webhooks_or_policies_by_resource,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.access.guard import Guard
    from decube.kube.api import NamedRuleWithOperations
    from decube.kube.kinds import ResourceKind
    from decube.registry.admission.attributes import AdmissionAttributes
    from decube.registry.admission.expressions.evaluator import ExpressionEvaluator
    from decube.registry.cache.listers import ObjectLister

type AnyPolicy = MutatingAdmissionPolicy | ValidatingAdmissionPolicy
type AnyBinding = MutatingAdmissionPolicyBinding | ValidatingAdmissionPolicyBinding
_log = structlog.get_logger("decube.kubernetes")
_MATCH_ALL: Final[NamedRuleWithOperations] = {
    "apiGroups": ["*"],
    "apiVersions": ["*"],
    "operations": ["*"],
    "resources": ["*/*"],
}


@dataclass(frozen=True, slots=True)
class PolicyWithBindings[PolicyT: AnyPolicy, BindingT: AnyBinding]:
    """An admission policy and its bindings, each with the matcher for its resource rules."""

    source: PolicyT
    matcher: RequestMatcher
    bindings: list[tuple[BindingT, RequestMatcher]]
    expressions: ExpressionEvaluator
    _ignored_errors: list[str] = field(default_factory=list)

    @property
    def name(self) -> str:
        """The name of the policy."""
        return name_of(self.source)

    def should_fail_on_error(self, error: str) -> bool:
        """Return whether a policy error fails the request: `failurePolicy` is not `Ignore`.

        Logs the first ignored error, so that a policy does not stop working unnoticed.
        """
        if self.source["spec"].get("failurePolicy") != "Ignore":
            return True
        if not self._ignored_errors:
            self._ignored_errors.append(error)
            _log.warning("a policy failed, and is ignored", policy=self.name, error=error)
        return False


class AdmissionPolicyLister[PolicyT: AnyPolicy, BindingT: AnyBinding]:
    """Lists the mutating or the validating admission policies that have at least one binding."""

    def __init__(
        self,
        kind: ResourceKind[PolicyT],
        binding_kind: ResourceKind[BindingT],
        listers: ObjectLister,
        guard: Guard,
    ) -> None:
        self._guard = guard
        self._kind = kind
        self._binding_kind = binding_kind
        self._listers = listers
        self._last_inputs: tuple[list[PolicyT], list[BindingT]] = ([], [])
        self._by_name: dict[str, PolicyWithBindings[PolicyT, BindingT]] = {}
        self._policies_of = index_webhooks_or_policies_by_resource(self._by_name.values())

    async def list_policies_with_bindings(
        self, kind: ResourceKind
    ) -> list[PolicyWithBindings[PolicyT, BindingT]]:
        """Return the bound policies with a rule for a kind, sorted by name. The list is cached."""
        policies = await self._listers.list_objects(self._kind)
        bindings = await self._listers.list_objects(self._binding_kind)
        if policies is not self._last_inputs[0] or bindings is not self._last_inputs[1]:
            self._by_name = {bound.name: bound for bound in self._join(policies, bindings)}
            self._policies_of = index_webhooks_or_policies_by_resource(self._by_name.values())
            self._last_inputs = (policies, bindings)
        return self._policies_of(kind.group, kind.resource)

    def _join(
        self, policies: list[PolicyT], bindings: list[BindingT]
    ) -> Iterator[PolicyWithBindings[PolicyT, BindingT]]:
        """Yield each bound policy with its bindings. Unchanged ones keep their compiled CEL."""
        bindings_by_policy: dict[str, list[tuple[BindingT, RequestMatcher]]] = {}
        for binding in bindings:
            matcher = _request_matcher_of_binding(binding)
            bindings_by_policy.setdefault(binding["spec"]["policyName"], []).append(
                (binding, matcher)
            )
        for policy in policies:
            if not (bound := bindings_by_policy.get(name_of(policy))):
                continue
            previous = self._by_name.get(name_of(policy))
            if previous is not None and previous.source["spec"] == policy["spec"]:
                expressions = previous.expressions
            else:
                expressions = _new_cel_evaluator(policy, self._guard)
            constraints = policy["spec"]["matchConstraints"]
            matcher = RequestMatcher(constraints.get("resourceRules") or (), constraints)
            yield PolicyWithBindings(policy, matcher, bound, expressions)


def _new_cel_evaluator(policy: AnyPolicy, guard: Guard) -> ExpressionEvaluator:
    from decube.registry.admission.expressions.evaluator import ExpressionEvaluator  # noqa: PLC0415 - only policies need CEL

    spec = policy["spec"]
    variables = [(entry["name"], entry["expression"]) for entry in spec.get("variables") or ()]
    return ExpressionEvaluator(name_of(policy), guard, variables, has_params="paramKind" in spec)


def _request_matcher_of_binding(binding: AnyBinding) -> RequestMatcher:
    resources = binding["spec"].get("matchResources") or {}
    return RequestMatcher(resources.get("resourceRules") or (_MATCH_ALL,), resources)


class PolicyBindingMisconfigured(Exception):
    """The `paramKind` or `paramRef` of a binding cannot be resolved for a request."""


async def collect_policy_params(
    policy: AnyPolicy, binding: AnyBinding, attributes: AdmissionAttributes, listers: ObjectLister
) -> list[Object | None]:
    """Return the parameter objects that an admission policy binding's `paramRef` selects.

    Returns `[None]` for a policy without parameters. Raises `PolicyBindingMisconfigured`.
    """
    param_kind, reference = policy["spec"].get("paramKind"), binding["spec"].get("paramRef")
    if param_kind is None:
        return [None]
    kind = listers.find_kind(param_kind["apiVersion"], param_kind["kind"])
    if kind is None:
        gvk = f"{param_kind['apiVersion']}, Kind={param_kind['kind']}"
        raise PolicyBindingMisconfigured(
            f"failed to find resource referenced by paramKind: '{gvk}'"
        )
    if reference is None:
        return [None]
    namespace = reference.get("namespace") or ""
    if namespace and not kind.is_namespaced:
        message = "paramRef.namespace must not be provided for a cluster-scoped `paramKind`"
        raise PolicyBindingMisconfigured(message)
    if kind.is_namespaced:
        namespace = namespace or attributes.namespace
        if not namespace:
            message = (
                "cannot use namespaced paramRef in policy binding that matches cluster-scoped "
                "resources"
            )
            raise PolicyBindingMisconfigured(message)
    if name := reference.get("name"):
        named = await listers.get_from_cache_or_store(kind, namespace, name)
        params: list[Object | None] = [] if named is None else [named]
    else:
        selector = read_selector(reference.get("selector") or {})
        params = [
            candidate
            for candidate in await listers.list_objects(kind, namespace)
            if selector.matches(labels_of(candidate))
        ]
    if not params and reference.get("parameterNotFoundAction") == "Deny":
        raise PolicyBindingMisconfigured(
            "no params found for policy binding with `Deny` parameterNotFoundAction"
        )
    return params
