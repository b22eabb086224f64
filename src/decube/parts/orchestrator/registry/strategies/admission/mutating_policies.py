"""The rules of MutatingAdmissionPolicies and their bindings."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.registry.strategies.admission.policy_parts import (
    check_binding,
    check_policy,
    default_binding,
    default_policy,
)
from decube.parts.orchestrator.registry.strategies.base import Strategy

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_OPERATIONS: Final = frozenset({"*", "CONNECT", "CREATE", "UPDATE"})
_REPETITIONS: Final = frozenset({"IfNeeded", "Never"})
_FIELDS: Final = {"ApplyConfiguration": "applyConfiguration", "JSONPatch": "jsonPatch"}


class MutatingPolicies(Strategy):
    """Changes of objects in CEL."""

    def set_defaults(self, item: Object) -> None:
        """Set the defaults."""
        default_policy(item["spec"])

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check all but the expressions."""
        spec = item["spec"]
        check_policy(spec, causes)
        _check_operations(spec.get("matchConstraints"), "spec.matchConstraints", causes)
        if not spec.get("mutations"):
            causes.required("spec.mutations", "mutations must contain at least one item")
        for number, mutation in enumerate(spec.get("mutations") or ()):
            _check_mutation(mutation, f"spec.mutations[{number}]", causes)
        repetition = spec.get("reinvocationPolicy")
        if not repetition:
            causes.required("spec.reinvocationPolicy")
        elif repetition not in _REPETITIONS:
            causes.unsupported("spec.reinvocationPolicy", repetition, _REPETITIONS)


class MutatingBindings(Strategy):
    """For which requests a policy is used."""

    def set_defaults(self, item: Object) -> None:
        """Set the defaults."""
        default_binding(item["spec"])

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check the spec."""
        check_binding(item["spec"], causes)
        _check_operations(item["spec"].get("matchResources"), "spec.matchResources", causes)


def _check_operations(match: Object | None, at: str, causes: FieldErrors) -> None:
    """Refuse deletions: they have no object to change."""
    for rule in (match or {}).get("resourceRules") or ():
        for operation in rule.get("operations") or ():
            if operation not in _OPERATIONS:
                causes.unsupported(f"{at}.resourceRules.operations", operation, _OPERATIONS)


def _check_mutation(mutation: Object, at: str, causes: FieldErrors) -> None:
    """Check that a mutation has what its type needs, and nothing else."""
    wanted = mutation.get("patchType")
    if not wanted:
        causes.required(f"{at}.patchType")
        return
    if wanted not in _FIELDS:
        causes.unsupported(f"{at}.patchType", wanted, frozenset(_FIELDS))
        return
    for name, field in _FIELDS.items():
        found = mutation.get(field)
        if name != wanted and found is not None:
            text = f"must not be specified when patchType is {wanted}"
            causes.invalid(f"{at}.{field}", f"{{{field}}}", text)
        elif name == wanted and found is None:
            causes.required(f"{at}.{field}", f"must be specified when patchType is {wanted}")
        elif found is not None and not found.get("expression", "").strip():
            causes.required(f"{at}.{field}.expression")
