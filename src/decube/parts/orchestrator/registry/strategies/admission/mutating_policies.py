"""The rules of MutatingAdmissionPolicies and their bindings."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.model.api import (
    MutatingAdmissionPolicy,
    MutatingAdmissionPolicyBinding,
)
from decube.parts.orchestrator.registry.strategies.admission.policy_parts import (
    _default_binding,
    _default_policy,
    _validate_binding,
    _validate_policy,
)
from decube.parts.orchestrator.registry.strategies.base import Strategy

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.parts.orchestrator.model.api import (
        MatchResources,
    )
    from decube.parts.orchestrator.model.field_errors import FieldErrors

_MUTATING_OPERATIONS: Final = frozenset({"*", "CONNECT", "CREATE", "UPDATE"})
_REINVOCATION_POLICIES: Final = frozenset({"IfNeeded", "Never"})
_PATCH_FIELDS: Final = {"ApplyConfiguration": "applyConfiguration", "JSONPatch": "jsonPatch"}


class MutatingAdmissionPolicyStrategy(Strategy[MutatingAdmissionPolicy]):
    """The strategy of MutatingAdmissionPolicies."""

    def set_defaults(self, policy: MutatingAdmissionPolicy) -> None:
        """Default `failurePolicy` and `matchConstraints`."""
        _default_policy(policy["spec"])

    def validate(self, policy: MutatingAdmissionPolicy, errors: FieldErrors) -> None:
        """Validate the spec, without compiling its CEL expressions."""
        spec = policy["spec"]
        _validate_policy(spec, errors)
        _validate_mutating_operations(spec.get("matchConstraints"), "spec.matchConstraints", errors)
        if not spec.get("mutations"):
            errors.required("spec.mutations", "mutations must contain at least one item")
        for index, mutation in enumerate(spec.get("mutations") or ()):
            _validate_mutation(mutation, f"spec.mutations[{index}]", errors)
        reinvocation = spec.get("reinvocationPolicy")
        if not reinvocation:
            errors.required("spec.reinvocationPolicy")
        elif reinvocation not in _REINVOCATION_POLICIES:
            errors.unsupported("spec.reinvocationPolicy", reinvocation, _REINVOCATION_POLICIES)


class MutatingAdmissionPolicyBindingStrategy(Strategy[MutatingAdmissionPolicyBinding]):
    """The strategy of MutatingAdmissionPolicyBindings."""

    def set_defaults(self, binding: MutatingAdmissionPolicyBinding) -> None:
        """Default `matchResources`."""
        _default_binding(binding["spec"])

    def validate(self, binding: MutatingAdmissionPolicyBinding, errors: FieldErrors) -> None:
        """Validate `policyName`, `paramRef` and `matchResources`."""
        _validate_binding(binding["spec"], errors)
        _validate_mutating_operations(
            binding["spec"].get("matchResources"), "spec.matchResources", errors
        )


def _validate_mutating_operations(
    match: MatchResources | None, path: str, errors: FieldErrors
) -> None:
    """Reject the operation DELETE, which has no object to mutate."""
    for rule in (match or {}).get("resourceRules") or ():
        for operation in rule.get("operations") or ():
            if operation not in _MUTATING_OPERATIONS:
                errors.unsupported(
                    f"{path}.resourceRules.operations", operation, _MUTATING_OPERATIONS
                )


def _validate_mutation(mutation: Mapping[str, Any], path: str, errors: FieldErrors) -> None:
    """Validate that a mutation has exactly the field that its `patchType` names."""
    patch_type = mutation.get("patchType")
    if not patch_type:
        errors.required(f"{path}.patchType")
        return
    if patch_type not in _PATCH_FIELDS:
        errors.unsupported(f"{path}.patchType", patch_type, frozenset(_PATCH_FIELDS))
        return
    for name, field in _PATCH_FIELDS.items():
        patch = mutation.get(field)
        if name != patch_type and patch is not None:
            detail = f"must not be specified when patchType is {patch_type}"
            errors.invalid(f"{path}.{field}", f"{{{field}}}", detail)
        elif name == patch_type and patch is None:
            errors.required(f"{path}.{field}", f"must be specified when patchType is {patch_type}")
        elif patch is not None and not patch.get("expression", "").strip():
            errors.required(f"{path}.{field}.expression")
