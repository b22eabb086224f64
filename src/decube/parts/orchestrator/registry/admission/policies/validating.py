"""ValidatingAdmissionPolicies: their bindings say for which requests, and what follows."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

import structlog

from decube.parts.orchestrator.model.errors import Reason, StatusError, forbidden
from decube.parts.orchestrator.registry.admission.attributes import request_in
from decube.parts.orchestrator.registry.admission.expressions import data_of, excluded_by
from decube.parts.orchestrator.registry.admission.matching import namespace_of
from decube.parts.orchestrator.registry.admission.policies.bindings import (
    BoundPolicies,
    Misconfigured,
    params_for,
)
from decube.parts.orchestrator.registry.cel.protocol import Evaluation

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.admission.attributes import AdmissionAttributes
    from decube.parts.orchestrator.registry.admission.policies.bindings import Policy
    from decube.parts.orchestrator.registry.cache.listers import Listers
    from decube.parts.orchestrator.registry.cel.evaluator import CelEvaluator
    from decube.parts.orchestrator.registry.cel.protocol import Result

_MESSAGE_BYTES_MAX: Final = 5 * 1024
_log = structlog.get_logger("decube.kubernetes")


class Violation(NamedTuple):
    """A broken rule, or an error, which has no reason."""

    message: str
    reason: Reason = "Invalid"


class ValidatingPolicies:
    """The policies of a cluster."""

    def __init__(self, known: Listers, process: CelEvaluator) -> None:
        self._known = known
        self._process = process
        self._policies = BoundPolicies("ValidatingAdmissionPolicy", known)

    async def check(self, request: AdmissionAttributes) -> None:
        """Check a request. Raises `StatusError` for the first rule whose binding denies it."""
        denials: list[StatusError] = []
        for policy in await self._policies.all():
            kind = await policy.match.kind_for(request, self._known)
            for binding, match in policy.bindings if kind else ():
                if kind and await match.kind_for(request, self._known):
                    found = await self._violations(policy, binding, request, kind)
                    denials += _follow(policy, binding, request, found)
        if denials:
            raise denials[0]

    async def _violations(
        self, policy: Policy, binding: Object, request: AdmissionAttributes, kind: ResourceKind
    ) -> list[Violation]:
        """Return what a policy has against a request, with each of its parameters."""
        try:
            params = await params_for(policy.source, binding, request, self._known)
        except Misconfigured as error:
            return [Violation(f"failed to configure binding: {error}")] if policy.is_strict else []
        data = data_of(await request_in(request, kind, self._known.converter), kind)
        if request.kind.is_namespaced:
            data["namespaceObject"] = await namespace_of(request, self._known)
        found = []
        for one in params:
            found += await self._evaluate(policy, {**data, "params": one})
        return found

    async def _evaluate(self, policy: Policy, data: dict[str, Any]) -> list[Violation]:
        spec, is_strict = policy.source["spec"], policy.is_strict
        conditions = spec.get("matchConditions") or ()
        is_excluded, error = await excluded_by(self._process, conditions, data)
        if is_excluded or error:
            return [Violation(error)] if error and is_strict else []
        rules, notes = spec.get("validations") or (), spec.get("auditAnnotations") or ()
        expressions = (
            *(rule["expression"] for rule in rules),
            *(rule.get("messageExpression") or "''" for rule in rules),
            *(note["valueExpression"] for note in notes),
        )
        results = await self._process.evaluate(Evaluation(expressions, data, policy.variables))
        count = len(rules)
        found = [
            _violation(rule, result, message)
            for rule, result, message in zip(
                rules, results[:count], results[count : 2 * count], strict=True
            )
            if result.value is not True and (is_strict or not result.error)
        ]
        for note, result in zip(notes, results[2 * count :], strict=True):
            if result.error and is_strict:
                found.append(Violation(_failure(note["valueExpression"], result.error)))
            elif isinstance(result.value, str) and result.value.strip():
                key = f"{policy.name}/{note['key']}"
                _log.info("a policy annotated a request", annotations={key: result.value.strip()})
        return found


def _violation(rule: Object, result: Result, message: Result) -> Violation:
    """Return why a rule is broken, in the words of the rule if it has any."""
    expression = rule["expression"].strip()
    if result.error:
        return Violation(_failure(expression, result.error))
    text = message.value.strip() if isinstance(message.value, str) else ""
    if "\n" in text or len(text.encode()) > _MESSAGE_BYTES_MAX:
        text = ""
    text = text or (rule.get("message") or "").strip() or f"failed expression: {expression}"
    return Violation(text, rule.get("reason") or "Invalid")


def _failure(expression: str, error: str) -> str:
    return f"expression '{expression}' resulted in error: {error}"


def _follow(
    policy: Policy, binding: Object, request: AdmissionAttributes, found: list[Violation]
) -> Iterator[StatusError]:
    """Do what a binding wants for violations: warn, log, or return refusals."""
    actions, name = binding["spec"]["validationActions"], binding["metadata"]["name"]
    for violation in found:
        about = f"ValidatingAdmissionPolicy '{policy.name}' with binding '{name}'"
        if "Deny" in actions:
            text = f"{about} denied request: {violation.message}"
            refused = forbidden(request.kind, request.name, text)
            details = {**refused.details, "causes": [{"message": text}]}
            yield StatusError(violation.reason, refused.message, **details)
        if "Warn" in actions:
            request.client.warnings.append(f"Validation failed for {about}: {violation.message}")
        if "Audit" in actions:
            _log.warning("a request breaks a policy", policy=policy.name, error=violation.message)
