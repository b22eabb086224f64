"""The part of validation that needs CEL: evaluates CRD rules, and compiles new expressions.

Custom resources are checked against `x-kubernetes-validations`. The expressions in CRDs, admission
policies, webhook configurations and device selectors must compile. This runs after the strategy's
validation, because it may need a worker thread. The CEL package is imported on first use.
"""
# ruff: noqa: PLC0415

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final
from weakref import WeakKeyDictionary

from decube.kit.offload import LARGE, offload
from decube.kube.devices.claims import RESOURCE_GROUP, device_requests_of
from decube.kube.errors import invalid
from decube.kube.field_errors import FieldErrorList
from decube.kube.kinds import ADMISSION_GROUP, CUSTOM_RESOURCE_DEFINITIONS
from decube.kube.schema.decoder import UnknownFieldCollector
from decube.kube.schema.values import JsonUnmarshalError
from decube.registry.custom.compiled_schema import get_compiled_schema
from decube.registry.custom.schema.structural import StructuralSchema

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.kube.custom_types import CustomResourceVersion
    from decube.kube.metadata import Object
    from decube.registry.admission.attributes import AdmissionAttributes
    from decube.registry.custom.rules.compiler import RuleCompiler

_BLOCKING_REASONS: Final = frozenset(
    f"FieldValue{name}"
    for name in ("NotSupported", "Required", "TooLong", "TooMany", "TypeInvalid")
)
"""Rules can rely on types, required fields and sizes, so they do not run after these errors."""
_RULES_SKIPPED: Final = (
    "some validation rules were not checked because the object was invalid; correct the existing "
    "errors to complete validation"
)
_compilers: WeakKeyDictionary[CustomResourceVersion, RuleCompiler] = WeakKeyDictionary()


async def validate_cel_and_raise_errors(
    attributes: AdmissionAttributes, errors: FieldErrorList
) -> None:
    """Add CEL validation errors to `errors`, then raise a 422 `StatusError` if there are any."""
    kind, new, old = attributes.kind, attributes.new or {}, attributes.old
    if kind.custom is not None:
        await _evaluate_crd_validation_rules(kind.custom, attributes, errors)
    elif kind is CUSTOM_RESOURCE_DEFINITIONS and not errors:
        if old is None or old["spec"]["versions"] != new["spec"]["versions"]:
            errors += await _validate_with_ratcheting(_find_crd_cel_rule_errors, attributes)
    elif kind.group == ADMISSION_GROUP and attributes.options.subresource != "status":
        errors += await _validate_with_ratcheting(_find_policy_or_webhook_cel_errors, attributes)
    elif kind.group == RESOURCE_GROUP and (old is None or old["spec"] != new["spec"]):
        errors += await _validate_with_ratcheting(_find_device_selector_errors, attributes)
    if errors:
        raise invalid(kind, new["metadata"].get("name", ""), errors)


async def _evaluate_crd_validation_rules(
    custom: CustomResourceVersion, attributes: AdmissionAttributes, errors: FieldErrorList
) -> None:
    new, old = attributes.new or {}, attributes.old
    schema = get_compiled_schema(custom).structural_schema
    if not schema.has_cel_rules or _is_metadata_update_while_deleting(new, old):
        return
    if any(error.reason in _BLOCKING_REASONS for error in errors):
        errors.invalid("<nil>", None, _RULES_SKIPPED)
        return
    from decube.kube.cel.execution import run_with_cpu_budget
    from decube.registry.custom.rules.compiler import RuleCompiler
    from decube.registry.custom.rules.validator import CelRuleValidator

    compiler = _compilers.get(custom) or _compilers.setdefault(custom, RuleCompiler(schema))

    def validate() -> CelRuleValidator:
        validator = CelRuleValidator(compiler)
        validator.validate_object(new, old)
        return validator

    validator = await run_with_cpu_budget(validate)
    if validator.errors and old is not None:
        # The stored object can have fields that the CRD has dropped since.
        prune, dropped = get_compiled_schema(custom).prune_and_default, UnknownFieldCollector()
        with suppress(JsonUnmarshalError):
            old = await offload(LARGE, prune, old, dropped)
            if dropped:
                new = await offload(LARGE, prune, new, dropped)
                validator = await run_with_cpu_budget(validate)
    errors += validator.errors
    attributes.options.add_warnings(validator.warnings)


def _is_metadata_update_while_deleting(new: Object, old: Object | None) -> bool:
    """Return whether an update changes only the metadata of an object that is being deleted.

    CEL rules are skipped then, so that a failing rule cannot block the removal of finalizers.
    """
    if old is None or "deletionTimestamp" not in old["metadata"]:
        return False
    return {**new, "metadata": None} == {**old, "metadata": None}


async def _validate_with_ratcheting(
    find_errors: Callable[[Object], Awaitable[FieldErrorList]], attributes: AdmissionAttributes
) -> FieldErrorList:
    """Return the new object's errors that the old one did not have; warn about the others."""
    errors = await find_errors(attributes.new or {})
    if not errors or attributes.old is None:
        return errors
    stored = set(await find_errors(attributes.old))
    if errors.is_truncated:
        return errors  # the omitted ones may be new
    attributes.options.add_warnings(
        str(error).partition("\n")[0] for error in errors if error in stored
    )
    return FieldErrorList(error for error in errors if error not in stored)


async def _find_crd_cel_rule_errors(crd: Object) -> FieldErrorList:
    schemas = await offload(LARGE, _crd_schemas_with_cel_rules, crd)
    if not schemas:
        return FieldErrorList()
    from decube.kube.cel.execution import run_with_cpu_budget
    from decube.registry.custom.rules.definitions import find_cel_rule_errors

    def find_errors() -> FieldErrorList:
        return FieldErrorList(
            error
            for path, schema in schemas.items()
            for error in find_cel_rule_errors(schema, path)
        )

    return await run_with_cpu_budget(find_errors, is_large=True)


def _crd_schemas_with_cel_rules(crd: Object) -> dict[str, StructuralSchema]:
    """Return the schemas of a CRD's versions that have CEL rules, keyed by field path.

    If all versions have the same schema, it is returned once.
    """
    sources = [version["schema"]["openAPIV3Schema"] for version in crd["spec"]["versions"]]
    by_path = {
        f"spec.versions[{index}].schema.openAPIV3Schema": source
        for index, source in enumerate(sources)
    }
    if all(source == sources[0] for source in sources[1:]):
        by_path = {"spec.validation.openAPIV3Schema": sources[0]}
    return {
        path: schema
        for path, source in by_path.items()
        if (schema := StructuralSchema(source)).has_cel_rules
    }


async def _find_device_selector_errors(item: Object) -> FieldErrorList:
    spec, path = item["spec"], "spec"
    if item["kind"] == "ResourceClaimTemplate":
        spec, path = spec["spec"], "spec.spec"
    owners = {path: spec}
    if item["kind"].startswith("ResourceClaim"):
        owners = {f"{path}.devices.{at}": request for at, request in device_requests_of(spec)}
    expressions = [
        (f"{at}.selectors[{index}].cel.expression", selector["cel"].get("expression", ""))
        for at, owner in owners.items()
        for index, selector in enumerate(owner.get("selectors") or ())
        if "cel" in selector
    ]
    if not expressions:
        return FieldErrorList()
    from decube.kube.cel.execution import run_with_cpu_budget
    from decube.kube.cel.kubernetes.devices import find_device_selector_errors

    return await run_with_cpu_budget(partial(find_device_selector_errors, expressions))


async def _find_policy_or_webhook_cel_errors(item: Object) -> FieldErrorList:
    has_conditions = any(webhook.get("matchConditions") for webhook in item.get("webhooks") or ())
    if not has_conditions and not item["kind"].endswith("Policy"):
        return FieldErrorList()
    from decube.kube.cel.execution import run_with_cpu_budget
    from decube.registry.admission.expressions.definitions import find_cel_compile_errors

    return await run_with_cpu_budget(partial(find_cel_compile_errors, item))
