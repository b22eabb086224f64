"""Evaluates ValidatingAdmissionPolicies, and applies their bindings' `validationActions`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple, cast

import structlog

from decube.kube.api import ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding
from decube.kube.errors import Reason, StatusError, forbidden
from decube.kube.kinds import VALIDATING_ADMISSION_POLICIES, VALIDATING_ADMISSION_POLICY_BINDINGS
from decube.kube.metadata import name_of
from decube.registry.admission.attributes import convert_attributes_to_version
from decube.registry.admission.matching import get_namespace_object
from decube.registry.admission.policies.bindings import (
    AdmissionPolicyLister,
    PolicyBindingMisconfigured,
    PolicyWithBindings,
    collect_policy_params,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.access.guard import Guard
    from decube.kube.api import Validation
    from decube.kube.kinds import ResourceKind
    from decube.registry.admission.attributes import AdmissionAttributes
    from decube.registry.cache.listers import ObjectLister

type _Policy = PolicyWithBindings[ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding]
_log = structlog.get_logger("decube.kubernetes")


class _PolicyViolation(NamedTuple):
    """A ValidatingAdmissionPolicy's failed validation or evaluation error."""

    message: str
    reason: Reason = "Invalid"
    always_denies: bool = False
    """The error of a binding or of an audit annotation ignores `validationActions`."""


class ValidatingPolicyDispatcher:
    """The ValidatingAdmissionPolicy admission plugin."""

    def __init__(self, listers: ObjectLister, guard: Guard) -> None:
        self._listers = listers
        self._policies = AdmissionPolicyLister(
            VALIDATING_ADMISSION_POLICIES, VALIDATING_ADMISSION_POLICY_BINDINGS, listers, guard
        )

    async def validate(self, attributes: AdmissionAttributes) -> None:
        """Evaluate all matching policies. Raises a `StatusError` for the first denial."""
        denials: list[StatusError] = []
        for policy in await self._policies.list_policies_with_bindings(attributes.kind):
            kind = await policy.matcher.find_matching_api_version(attributes, self._listers)
            for binding, matcher in policy.bindings if kind else ():
                if kind and await matcher.find_matching_api_version(attributes, self._listers):
                    violations = await self._policy_violations(policy, binding, attributes, kind)
                    denials += _apply_validation_actions(policy, binding, attributes, violations)
        if denials:
            raise denials[0]

    async def _policy_violations(
        self,
        policy: _Policy,
        binding: ValidatingAdmissionPolicyBinding,
        attributes: AdmissionAttributes,
        kind: ResourceKind,
    ) -> list[_PolicyViolation]:
        """Evaluate a policy once for each parameter object of a binding."""
        try:
            params = await collect_policy_params(policy.source, binding, attributes, self._listers)
        except PolicyBindingMisconfigured as error:
            return _evaluation_errors_to_denials(policy, [f"failed to configure binding: {error}"])
        converted = await convert_attributes_to_version(attributes, kind, self._listers)
        namespace = None
        if attributes.kind.is_namespaced:
            namespace = await get_namespace_object(attributes, self._listers)
        violations = []
        for param in params:
            inputs = policy.expressions.cel_variables_for_request(converted, kind, param, namespace)
            violations += await _evaluate_policy(policy, inputs)
        return violations


async def _evaluate_policy(policy: _Policy, inputs: dict[str, Any]) -> list[_PolicyViolation]:
    """Return the violations of a policy for one parameter object, like `validator.Validate`."""
    spec, expressions = policy.source["spec"], policy.expressions
    is_match, error = await expressions.evaluate_match_conditions(
        spec.get("matchConditions") or (), inputs
    )
    if not is_match:
        return _evaluation_errors_to_violations(policy, [error])
    rules = spec.get("validations") or ()
    results = await expressions.evaluate(
        [rule["expression"] for rule in rules], "validation", inputs
    )
    failed = [
        (rule, result.error)
        for rule, result in zip(rules, results, strict=True)
        if result.value is not True
    ]
    sources = [
        source for rule, error in failed if not error and (source := rule.get("messageExpression"))
    ]
    messages = dict(
        zip(sources, await expressions.evaluate(sources, "message", inputs), strict=True)
    )
    violations = []
    for rule, error in failed:
        if error:
            violations += _evaluation_errors_to_violations(policy, [error])
        else:
            message = messages.get(rule.get("messageExpression") or "")
            violations.append(_build_policy_violation(rule, message.value if message else ""))
    errors = await _evaluate_and_log_audit_annotations(policy, inputs)
    return list(dict.fromkeys([*violations, *_evaluation_errors_to_denials(policy, errors)]))


async def _evaluate_and_log_audit_annotations(policy: _Policy, inputs: dict[str, Any]) -> list[str]:
    """Evaluate and log a policy's `auditAnnotations`, and return their errors."""
    annotations = policy.source["spec"].get("auditAnnotations") or ()
    sources = [annotation["valueExpression"] for annotation in annotations]
    results = await policy.expressions.evaluate(sources, "auditAnnotation", inputs)
    for annotation, result in zip(annotations, results, strict=True):
        if isinstance(result.value, str) and result.value.strip():
            key = f"{policy.name}/{annotation['key']}"
            _log.info("a policy annotated a request", annotations={key: result.value.strip()})
    return [result.error for result in results]


def _evaluation_errors_to_violations(policy: _Policy, errors: list[str]) -> list[_PolicyViolation]:
    """Convert CEL evaluation errors to policy violations, unless `failurePolicy` is `Ignore`."""
    return [
        _PolicyViolation(error) for error in errors if error and policy.should_fail_on_error(error)
    ]


def _evaluation_errors_to_denials(policy: _Policy, errors: list[str]) -> list[_PolicyViolation]:
    violations = _evaluation_errors_to_violations(policy, errors)
    return [violation._replace(always_denies=True) for violation in violations]


def _build_policy_violation(rule: Validation, message: str) -> _PolicyViolation:
    """Build the violation for a CEL validation that was false, choosing its message and reason."""
    detail = message or (rule.get("message") or "").strip()
    detail = detail or f"failed expression: {rule['expression'].strip()}"
    return _PolicyViolation(detail, cast("Reason", rule.get("reason") or "Invalid"))


def _apply_validation_actions(
    policy: _Policy,
    binding: ValidatingAdmissionPolicyBinding,
    attributes: AdmissionAttributes,
    violations: list[_PolicyViolation],
) -> Iterator[StatusError]:
    """Warn about, log or deny each policy violation, as the binding's `validationActions` say."""
    name = name_of(binding)
    for violation in violations:
        actions = ["Deny"] if violation.always_denies else binding["spec"]["validationActions"]
        source = f"ValidatingAdmissionPolicy '{policy.name}' with binding '{name}'"
        if "Deny" in actions:
            message = f"{source} denied request: {violation.message}"
            denial = forbidden(attributes.kind, attributes.name, message)
            details = {**denial.details, "causes": [{"message": message}]}
            yield StatusError(violation.reason, denial.message, **details)
        if "Warn" in actions:
            attributes.options.warnings.append(
                f"Validation failed for {source}: {violation.message}"
            )
        if "Audit" in actions:
            _log.warning("a request violates a policy", policy=policy.name, error=violation.message)
