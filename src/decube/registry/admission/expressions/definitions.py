"""Compiles the CEL in admission policies and webhook configurations, to reject invalid ones."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.kube.cel.language.meter import CostLimitExceeded
from decube.kube.cel.language.types import DYN, Type
from decube.kube.field_errors import FieldErrorList
from decube.registry.admission.expressions.compiler import (
    MUTATION_ROLES,
    AdmissionExpressionCompiler,
    InvalidAdmissionExpression,
    Role,
)

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.kube.metadata import AnyObject, Object

_POLICY_FIELDS: Final[tuple[tuple[str, str, Role], ...]] = (
    ("matchConditions", "expression", "matchCondition"),
    ("variables", "expression", "variable"),
    ("validations", "expression", "validation"),
    ("validations", "messageExpression", "message"),
    ("auditAnnotations", "valueExpression", "auditAnnotation"),
)


def find_cel_compile_errors(item: Object) -> FieldErrorList:
    """Return the CEL compile errors of an admission policy or a webhook configuration."""
    errors, spec = FieldErrorList(), item.get("spec") or {}
    compiler = AdmissionExpressionCompiler("", params_type=DYN if spec.get("paramKind") else None)
    for path, source, role, name in _cel_expressions_with_paths(item):
        try:
            if role == "variable":
                compiler.declare_variable(name, source)
            else:
                compiler.compile(source, role)
        except InvalidAdmissionExpression as error:
            errors.invalid(path, source, str(error))
        except CostLimitExceeded:
            errors.forbidden(
                path, "the expressions are too long to compile: shorten or remove some"
            )
            break
    return errors


def find_policy_type_check_errors(
    policy: AnyObject, object_type: Type, params_type: Type | None
) -> Mapping[str, str]:
    """Type-check a policy's CEL validations against one kind; return the errors by field path."""
    compiler, errors = AdmissionExpressionCompiler("", (), params_type, object_type), {}
    with suppress(CostLimitExceeded):
        for path, source, role, name in _cel_expressions_with_paths(dict(policy)):
            try:
                if role == "variable":
                    compiler.declare_variable(name, source)
                elif role in ("validation", "message"):
                    compiler.compile(source, "variable")  # the result may have any type
            except InvalidAdmissionExpression as error:
                if role != "variable":
                    errors[path] = str(error.__cause__)
    return errors


def _cel_expressions_with_paths(item: Object) -> Iterator[tuple[str, str, Role, str]]:
    """Yield each CEL expression in an admission policy or a webhook configuration.

    Each tuple has the field path, the source, the role (such as `validation`) and the name, if any.
    """
    spec = item.get("spec") or {}
    sections = [
        (f"spec.{name}", spec.get(name), field, role) for name, field, role in _POLICY_FIELDS
    ]
    sections += [
        (
            f"webhooks[{index}].matchConditions",
            webhook.get("matchConditions"),
            "expression",
            "matchCondition",
        )
        for index, webhook in enumerate(item.get("webhooks") or ())
    ]
    for path, entries, field, role in sections:
        for index, entry in enumerate(entries or ()):
            if (source := entry.get(field) or "").strip():
                trimmed = (
                    source.strip() if role in ("matchCondition", "auditAnnotation") else source
                )
                yield f"{path}[{index}].{field}", trimmed, role, entry.get("name") or ""
    for index, mutation in enumerate(spec.get("mutations") or ()):
        for role in MUTATION_ROLES:
            if source := ((mutation.get(role) or {}).get("expression") or "").strip():
                yield f"spec.mutations[{index}].{role}.expression", source, role, ""
