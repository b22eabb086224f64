"""Evaluates MutatingAdmissionPolicies, whose CEL expressions return a patch for the object."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from decube.kube.errors import CODES, Reason, StatusError, forbidden, internal_error
from decube.kube.kinds import MUTATING_ADMISSION_POLICIES, MUTATING_ADMISSION_POLICY_BINDINGS
from decube.kube.metadata import JsonValue, Object, name_of
from decube.kube.schema.types import go_struct_name_of_kind
from decube.registry.admission.attributes import (
    Defaulter,
    convert_attributes_to_version,
    convert_object_to_request_version,
)
from decube.registry.admission.matching import get_namespace_object
from decube.registry.admission.policies.bindings import (
    AdmissionPolicyLister,
    PolicyBindingMisconfigured,
    collect_policy_params,
)
from decube.registry.field_manager import merge_schema_of_kind
from decube.registry.patches.json_patch import PatchTestFailed, apply_json_patch
from decube.registry.patches.managed.apply import (
    InvalidApplyConfiguration,
    fields_of_apply_configuration,
)
from decube.registry.patches.managed.shapes import MergeSchema, merge_schema_of_type
from decube.registry.patches.managed.typed_values import merge_apply_configuration

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.access.guard import Guard
    from decube.kube.api import MutatingAdmissionPolicy, MutatingAdmissionPolicyBinding, Mutation
    from decube.kube.kinds import ResourceKind
    from decube.registry.admission.attributes import AdmissionAttributes
    from decube.registry.admission.policies.bindings import PolicyWithBindings
    from decube.registry.admission.reinvocation import ReinvocationContext
    from decube.registry.cache.listers import ObjectLister

    _Policy = PolicyWithBindings[MutatingAdmissionPolicy, MutatingAdmissionPolicyBinding]
    _Failure = tuple[str, Reason]


class PolicyMutationFailed(StatusError):
    """The 403 error for a MutatingAdmissionPolicy that could not be evaluated or applied."""

    @property
    def code(self) -> int:
        """The HTTP status code."""
        return CODES["Forbidden"]


class _PolicyInvocation(NamedTuple):
    """A MutatingAdmissionPolicy invocation with one binding, parameter object and API version."""

    policy: _Policy
    binding: str
    params: Object | None
    kind: ResourceKind

    @property
    def reinvocation_key(self) -> tuple[str, ...]:
        """The key that identifies this policy invocation when `reinvocationPolicy` repeats it."""
        metadata = (self.params or {}).get("metadata", {})
        names = metadata.get("namespace", ""), metadata.get("name", "")
        return self.policy.name, self.binding, *names


class MutatingPolicyDispatcher:
    """The MutatingAdmissionPolicy admission plugin."""

    def __init__(self, listers: ObjectLister, guard: Guard, defaulter: Defaulter) -> None:
        self._listers = listers
        self._defaulter = defaulter
        self._policies = AdmissionPolicyLister(
            MUTATING_ADMISSION_POLICIES, MUTATING_ADMISSION_POLICY_BINDINGS, listers, guard
        )

    async def mutate(
        self,
        attributes: AdmissionAttributes,
        reinvocation: ReinvocationContext,
        *,
        is_first_pass: bool,
    ) -> bool:
        """Apply all matching policies. Return whether the object changed. Raises `StatusError`."""
        policies = await self._policies.list_policies_with_bindings(attributes.kind)
        if not policies or attributes.new is None:
            return False
        if not is_first_pass:
            reinvocation.schedule_reinvocation_if_changed(attributes.new)
        failures: list[_Failure] = []
        is_changed = False
        for invocation in await self._matching_invocations(policies, attributes, failures):
            if not is_first_pass and invocation.reinvocation_key not in reinvocation.to_reinvoke:
                continue
            previous = attributes.new
            if not await self._apply_policy_if_conditions_match(invocation, attributes, failures):
                continue
            if attributes.new != previous:
                is_changed = True
                reinvocation.schedule_reinvocation()
            if invocation.policy.source["spec"].get("reinvocationPolicy") == "IfNeeded":
                reinvocation.invoked.add(invocation.reinvocation_key)
        reinvocation.set_last_invocation_output(attributes.new)
        if failures:
            first_message, reason = failures[0]
            details = forbidden(attributes.kind, attributes.name, first_message).details
            causes = [{"message": message} for message, _ in failures]
            raise PolicyMutationFailed(reason, first_message, **{**details, "causes": causes})
        return is_changed

    async def _matching_invocations(
        self, policies: list[_Policy], attributes: AdmissionAttributes, failures: list[_Failure]
    ) -> list[_PolicyInvocation]:
        """Return an invocation for each policy, binding and param object that match a request."""
        invocations = []
        for policy in policies:
            kind = await policy.matcher.find_matching_api_version(attributes, self._listers)
            for binding, matcher in policy.bindings if kind else ():
                if (
                    kind is None
                    or await matcher.find_matching_api_version(attributes, self._listers) is None
                ):
                    continue
                name = name_of(binding)
                try:
                    params = await collect_policy_params(
                        policy.source, binding, attributes, self._listers
                    )
                except PolicyBindingMisconfigured as error:
                    message = f"failed to configure binding: {error}"
                    _record_error_per_failure_policy(failures, policy, name, message, "Forbidden")
                    continue
                invocations += [_PolicyInvocation(policy, name, param, kind) for param in params]
        return invocations

    async def _apply_policy_if_conditions_match(
        self,
        invocation: _PolicyInvocation,
        attributes: AdmissionAttributes,
        failures: list[_Failure],
    ) -> bool:
        """Apply a policy's mutations. Return False if its `matchConditions` are not met."""
        spec = invocation.policy.source["spec"]
        inputs = await self._cel_variables(invocation, attributes)
        conditions = spec.get("matchConditions") or ()
        is_match, error = await invocation.policy.expressions.evaluate_match_conditions(
            conditions, inputs
        )
        if error:
            _record_error_per_failure_policy(
                failures, invocation.policy, invocation.binding, error, "Invalid"
            )
        if not is_match:
            return False
        for mutation in spec["mutations"]:
            try:
                mutated = await self._apply_mutation(invocation, mutation, attributes)
                attributes.new = self._defaulter(attributes, mutated)
            except StatusError as status_error:
                raise internal_error(status_error.message) from status_error
            except (ValueError, TypeError) as failure:
                _record_error_per_failure_policy(
                    failures, invocation.policy, invocation.binding, str(failure), "Invalid"
                )
        return True

    async def _cel_variables(
        self, invocation: _PolicyInvocation, attributes: AdmissionAttributes
    ) -> dict[str, Any]:
        namespaced = attributes.kind.is_namespaced
        namespace = await get_namespace_object(attributes, self._listers) if namespaced else None
        converted = await convert_attributes_to_version(attributes, invocation.kind, self._listers)
        expressions = invocation.policy.expressions
        return expressions.cel_variables_for_request(
            converted, invocation.kind, invocation.params, namespace
        )

    async def _apply_mutation(
        self, invocation: _PolicyInvocation, mutation: Mutation, attributes: AdmissionAttributes
    ) -> Object:
        """Apply one policy mutation; return the new object. Raises `ValueError`, `TypeError`."""
        is_patch = mutation["patchType"] == "JSONPatch"
        source = mutation["jsonPatch"] if is_patch else mutation["applyConfiguration"]
        inputs = await self._cel_variables(invocation, attributes)
        (result,) = await invocation.policy.expressions.evaluate(
            [source["expression"]], "jsonPatch" if is_patch else "applyConfiguration", inputs
        )
        if result.error:
            raise ValueError(result.error)
        item: Object = inputs["object"]
        mutated = (
            _apply_json_patch(item, result.value)
            if is_patch
            else _merge_apply_configuration(item, result.value, invocation.kind)
        )
        return await convert_object_to_request_version(mutated, attributes, self._listers)


def _record_error_per_failure_policy(
    failures: list[_Failure], policy: _Policy, binding: str, message: str, reason: Reason
) -> None:
    """Append a policy's error to `failures`, unless its `failurePolicy` is `Ignore`."""
    if policy.should_fail_on_error(message):
        source = f"policy '{policy.name}' with binding '{binding}'"
        failures.append((f"{source} denied request: {message}", reason))


def _merge_apply_configuration(item: Object, value: JsonValue, kind: ResourceKind) -> Object:
    """Merge a policy's `applyConfiguration` into an object. Raises `ValueError`, `TypeError`."""
    names = {name: item[name] for name in ("apiVersion", "kind")}
    config = {**value, **names}
    is_subresource = item["kind"] != kind.kind
    type_name = go_struct_name_of_kind(item["apiVersion"], item["kind"]) if is_subresource else ""
    shape = merge_schema_of_type(type_name) if is_subresource else merge_schema_of_kind(kind).shape
    try:
        fields_of_apply_configuration(config, shape)
    except InvalidApplyConfiguration as error:
        message = f"error applying patch: failed to convert patch object to typed object: {error}"
        raise ValueError(message) from error
    if atomic_paths := list(_atomic_field_paths(config, shape, "")):
        message = f"may not mutate atomic arrays, maps or structs: {', '.join(atomic_paths)}"
        raise ValueError(f"error applying patch: invalid ApplyConfiguration: {message}")
    merged: Object = merge_apply_configuration(item, config, shape)
    return merged


def _apply_json_patch(item: Object, value: JsonValue) -> Object:
    """Apply a policy's `jsonPatch` to an object. Raises `ValueError` and `TypeError`.

    Returns the object unchanged if a `test` operation fails.
    """
    try:
        patched: Object = apply_json_patch(item, value)
    except StatusError as error:
        if isinstance(error.__cause__, PatchTestFailed):
            return item
        raise ValueError(f"JSON Patch: {error.__cause__ or error.message}") from error
    return patched


def _atomic_field_paths(value: JsonValue, shape: MergeSchema, path: str) -> Iterator[str]:
    """Yield the paths of atomic lists, maps and structs, which a policy may not set."""
    if isinstance(value, dict):
        if shape.is_atomic:
            yield path
        for name, child in value.items():
            if (field := shape.field_schemas.get(name)) is not None:
                yield from _atomic_field_paths(child, field, f"{path}.{name}")
    elif isinstance(value, list):
        if shape.keys is None:
            yield path
        for index, child in enumerate(value):
            yield from _atomic_field_paths(child, shape.item_schema, f"{path}[{index}]")
