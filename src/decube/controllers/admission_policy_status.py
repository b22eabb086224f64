"""Type-checks the CEL expressions of ValidatingAdmissionPolicies for `status.typeChecking`.

Each generation of a policy is checked once, against the kinds that its rules name. The warnings are
informational: a policy with type errors is still enforced.
"""

from __future__ import annotations

from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Final, override

from decube.controllers.runtime.controller import ControllerContext, ObjectController
from decube.controllers.runtime.plan import ReconcilePlan, plan_update
from decube.kube.api import (
    ExpressionWarning,
    ValidatingAdmissionPolicy,
    ValidatingAdmissionPolicySpec,
    ValidatingAdmissionPolicyStatus,
)
from decube.kube.kinds import VALIDATING_ADMISSION_POLICIES, ResourceKind

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.controllers.runtime.snapshot import CacheSnapshot
    from decube.registry.cache.catalogue import KindCatalogue

_KINDS_TO_CHECK_MAX: Final = 10


class AdmissionPolicyStatusController(ObjectController[ValidatingAdmissionPolicy]):
    """Type-checks the CEL of a ValidatingAdmissionPolicy, and writes warnings to its status."""

    name = "validatingadmissionpolicy-status-controller"
    field_manager = "validatingadmissionpolicy-status"
    kind = VALIDATING_ADMISSION_POLICIES
    workers = 1

    @override
    async def reconcile(
        self, policy: ValidatingAdmissionPolicy, snapshot: CacheSnapshot, context: ControllerContext
    ) -> ReconcilePlan:
        generation = policy["metadata"]["generation"]
        if policy.get("status", {}).get("observedGeneration", 0) >= generation:
            return ReconcilePlan()
        warnings = await _cel_type_check_warnings(policy, context.caches.catalogue)
        status: ValidatingAdmissionPolicyStatus = {
            "observedGeneration": generation,
            "typeChecking": {"expressionWarnings": warnings} if warnings else {},
        }

        def mutate(current: ValidatingAdmissionPolicy) -> ValidatingAdmissionPolicy:
            return {**current, "status": {**current.get("status", {}), **status}}

        return ReconcilePlan([plan_update(policy, mutate, "status")])


async def _cel_type_check_warnings(
    policy: ValidatingAdmissionPolicy, catalogue: KindCatalogue
) -> list[ExpressionWarning]:
    """Return a warning for each expression with a type error, like `TypeChecker.Check`."""
    # Imported here, because only policies need CEL.
    from decube.kube.cel.execution import run_with_cpu_budget  # noqa: PLC0415
    from decube.kube.cel.language.types import DYN  # noqa: PLC0415
    from decube.registry.admission.expressions.definitions import find_policy_type_check_errors  # noqa: PLC0415
    from decube.registry.custom.cel_types import cel_type_of_kind  # noqa: PLC0415

    spec = policy["spec"]
    param = spec.get("paramKind") or {}
    param_kind = catalogue.resolve_group_version_kind(
        param.get("apiVersion", ""), param.get("kind", "")
    )
    params_type = DYN if param_kind is None else cel_type_of_kind(param_kind)
    kinds = islice(dict.fromkeys(_kinds_matched_by_policy(spec, catalogue)), _KINDS_TO_CHECK_MAX)
    warnings: dict[str, list[str]] = {
        f"spec.validations[{index}].{field}": []
        for index in range(len(spec.get("validations") or ()))
        for field in ("expression", "messageExpression")
    }
    for kind in sorted(kinds, key=lambda kind: (kind.group, kind.version, kind.kind)):
        errors = await run_with_cpu_budget(
            partial(find_policy_type_check_errors, policy, cel_type_of_kind(kind), params_type)
        )
        for path, error in errors.items():
            warnings[path].append(f"{kind.group}/{kind.version}, Kind={kind.kind}: {error}\n")
    return [
        {"fieldRef": path, "warning": "\n".join(lines)} for path, lines in warnings.items() if lines
    ]


def _kinds_matched_by_policy(
    spec: ValidatingAdmissionPolicySpec, catalogue: KindCatalogue
) -> Iterator[ResourceKind]:
    """Yield the served kinds in an admission policy's `resourceRules`, skipping wildcard rules.

    As in `RESTMapper.KindsFor`, the empty group matches any group, and singular names match too.
    """
    for rule in spec["matchConstraints"].get("resourceRules") or ():
        if "*" in (*rule["apiGroups"], *rule["apiVersions"]):
            continue
        groups, names = set(rule["apiGroups"]), {name.lower() for name in rule["resources"]}
        kinds = (
            kind
            for kind in catalogue
            if not groups.isdisjoint((kind.group, ""))
            and kind.version in rule["apiVersions"]
            and not names.isdisjoint((kind.resource, kind.singular))
        )
        yield from sorted(kinds, key=lambda kind: (kind.group, kind.version, kind.resource))
