"""MutatingAdmissionPolicies: expressions that change the objects of requests."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from decube.parts.orchestrator.model.errors import (
    CODES,
    Reason,
    StatusError,
    forbidden,
    internal_error,
)
from decube.parts.orchestrator.model.schema.types import type_of
from decube.parts.orchestrator.registry.admission.attributes import object_in, request_in
from decube.parts.orchestrator.registry.admission.expressions import data_of, excluded_by
from decube.parts.orchestrator.registry.admission.matching import namespace_of
from decube.parts.orchestrator.registry.admission.policies.bindings import (
    BoundPolicies,
    Misconfigured,
    params_for,
)
from decube.parts.orchestrator.registry.cel.object_literals import OBJECT, PATCHES, Wanted, untyped
from decube.parts.orchestrator.registry.cel.protocol import Evaluation
from decube.parts.orchestrator.registry.field_manager import type_of_kind
from decube.parts.orchestrator.registry.patches.json_patch import UnequalValue, apply_json_patch
from decube.parts.orchestrator.registry.patches.managed.apply import Malformed, configured
from decube.parts.orchestrator.registry.patches.managed.shapes import ANY, Shape, shape_of
from decube.parts.orchestrator.registry.patches.managed.typed_values import merge

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.admission.attributes import AdmissionAttributes
    from decube.parts.orchestrator.registry.admission.policies.bindings import Policy
    from decube.parts.orchestrator.registry.admission.reinvocation import Again
    from decube.parts.orchestrator.registry.cache.listers import Listers
    from decube.parts.orchestrator.registry.cel.evaluator import CelEvaluator

    Complete = Callable[[AdmissionAttributes, Object], Object]


class PolicyFailed(StatusError):
    """A request that a policy cannot change. The status is 403 for all reasons."""

    @property
    def code(self) -> int:
        """The HTTP status."""
        return CODES["Forbidden"]


class _Call(NamedTuple):
    """A policy with one of its bindings and parameters, and the version that it wants."""

    policy: Policy
    binding: str
    params: Object | None
    kind: ResourceKind

    @property
    def place(self) -> tuple[str, ...]:
        """What identifies it."""
        metadata = (self.params or {}).get("metadata", {})
        names = metadata.get("namespace", ""), metadata.get("name", "")
        return self.policy.name, self.binding, *names


class MutatingPolicies:
    """The policies of a cluster. `complete` reads an object that one has changed."""

    def __init__(self, known: Listers, process: CelEvaluator, complete: Complete) -> None:
        self._known = known
        self._process = process
        self._complete = complete
        self._policies = BoundPolicies("MutatingAdmissionPolicy", known)

    async def change(self, request: AdmissionAttributes, again: Again, *, is_first: bool) -> bool:
        """Change the object. Return whether that was necessary. Raises `StatusError`."""
        policies = await self._policies.all()
        if not policies or request.item is None:
            return False
        if not is_first:
            again.return_to(request.item)
        failures: list[tuple[str, Reason]] = []
        is_changed = False
        for call in await self._calls(policies, request, failures):
            if not is_first and call.place not in again.wanted:
                continue
            before = request.item
            if not await self._follow(call, request, failures):
                continue
            if request.item != before:
                is_changed = True
                again.want_called()
            if call.policy.source["spec"].get("reinvocationPolicy") == "IfNeeded":
                again.called.add(call.place)
        again.leave(request.item)
        if failures:
            text, reason = failures[0]
            details = forbidden(request.kind, request.name, text).details
            causes = [{"message": message} for message, _ in failures]
            raise PolicyFailed(reason, text, **{**details, "causes": causes})
        return is_changed

    async def _calls(
        self,
        policies: list[Policy],
        request: AdmissionAttributes,
        failures: list[tuple[str, Reason]],
    ) -> list[_Call]:
        """Return which policies are for a request."""
        found = []
        for policy in policies:
            kind = await policy.match.kind_for(request, self._known)
            for binding, match in policy.bindings if kind else ():
                if kind is None or await match.kind_for(request, self._known) is None:
                    continue
                name = binding["metadata"]["name"]
                try:
                    params = await params_for(policy.source, binding, request, self._known)
                except Misconfigured as error:
                    text = f"failed to configure binding: {error}"
                    _add_failure(failures, policy, name, text, "Forbidden")
                    continue
                found += [_Call(policy, name, one, kind) for one in params]
        return found

    async def _follow(
        self, call: _Call, request: AdmissionAttributes, failures: list[tuple[str, Reason]]
    ) -> bool:
        """Change an object as a policy says. Return whether its conditions are met."""
        spec = call.policy.source["spec"]
        data = await self._data(call, request)
        conditions = spec.get("matchConditions") or ()
        is_excluded, error = await excluded_by(self._process, conditions, data)
        if error:
            _add_failure(failures, call.policy, call.binding, error, "Invalid")
        if is_excluded or error:
            return False
        for mutation in spec["mutations"]:
            try:
                item = await self._changed(call, mutation, request)
                request.item = self._complete(request, item)
            except StatusError as refused:
                raise internal_error(refused.message) from refused
            except (ValueError, TypeError) as failure:
                _add_failure(failures, call.policy, call.binding, str(failure), "Invalid")
        return True

    async def _data(self, call: _Call, request: AdmissionAttributes) -> dict[str, Any]:
        namespaced = request.kind.is_namespaced
        namespace = await namespace_of(request, self._known) if namespaced else None
        seen = await request_in(request, call.kind, self._known.converter)
        found = data_of(seen, call.kind)
        return {**found, "params": call.params, "namespaceObject": namespace}

    async def _changed(self, call: _Call, mutation: Object, request: AdmissionAttributes) -> Object:
        """Return what a mutation makes of an object. Raises `ValueError` and `TypeError`."""
        is_patch = mutation["patchType"] == "JSONPatch"
        source = mutation["jsonPatch" if is_patch else "applyConfiguration"]
        wanted: Wanted = PATCHES if is_patch else OBJECT
        data = await self._data(call, request)
        evaluation = Evaluation((source["expression"],), data, call.policy.variables, wanted=wanted)
        (result,) = await self._process.evaluate(evaluation)
        if result.error:
            text = f"expression '{source['expression'].strip()}' resulted in error: {result.error}"
            raise ValueError(text)
        item: Object = data["object"]
        after = (
            with_patch(item, result.value)
            if is_patch
            else with_configuration(item, result.value, call.kind)
        )
        return await object_in(after, request.kind, self._known.converter)


def _add_failure(
    failures: list[tuple[str, Reason]], policy: Policy, binding: str, text: str, reason: Reason
) -> None:
    """Note why a policy failed, if that matters."""
    if policy.is_strict:
        about = f"policy '{policy.name}' with binding '{binding}'"
        failures.append((f"{about} denied request: {text}", reason))


# MERGED What the value of an expression makes of an object: a configuration to apply, or a JSON patch.


def with_configuration(item: Object, value: Any, kind: ResourceKind) -> Object:  # noqa: ANN401
    """Return an object with the fields of an `Object`. Raises `ValueError` and `TypeError`."""
    names = {name: item[name] for name in ("apiVersion", "kind")}
    config = {**untyped(value, OBJECT), **names}
    is_part = item["kind"] != kind.kind
    own = type_of(item["apiVersion"], item["kind"]) if is_part else ""
    shape = shape_of(own) if is_part else type_of_kind(kind).shape
    try:
        configured(config, shape)
    except Malformed as error:
        text = f"error applying patch: failed to convert patch object to typed object: {error}"
        raise ValueError(text) from error
    if found := list(_atomics(config, shape, "")):
        text = f"may not mutate atomic arrays, maps or structs: {', '.join(found)}"
        raise ValueError(f"error applying patch: invalid ApplyConfiguration: {text}")
    merged: Object = merge(item, config, shape)
    return merged


def with_patch(item: Object, value: Any) -> Object:  # noqa: ANN401 - any JSON
    """Return an object with the operations of a list. Raises `ValueError` and `TypeError`.

    If a `test` fails, the object stays as it is.
    """
    operations = []
    for one in value:
        operation = {name: found for name, found in one.items() if name != "="}
        if "value" in operation:
            operation["value"] = untyped(operation["value"], _root_of(operation["value"]))
        operations.append(operation)
    try:
        patched: Object = apply_json_patch(item, operations)
    except StatusError as error:
        if isinstance(error.__cause__, UnequalValue):
            return item
        raise ValueError(f"JSON Patch: {error.__cause__ or error.message}") from error
    return patched


def _root_of(value: Any) -> str:  # noqa: ANN401 - any JSON
    """Return the type of a new value, below which its fields have theirs."""
    return str(value.get("=", OBJECT)) if isinstance(value, dict) else OBJECT


def _atomics(value: Any, shape: Shape, path: str) -> Iterator[str]:  # noqa: ANN401 - any JSON
    """Return the places of lists and maps that can only be replaced as a whole."""
    if isinstance(value, dict):
        if shape.is_whole:
            yield path
        for name, one in value.items():
            if (field := shape.fields.get(name)) is not None:
                yield from _atomics(one, field, f"{path}.{name}")
    elif isinstance(value, list):
        if shape.keys is None:
            yield path
        for number, one in enumerate(value):
            yield from _atomics(one, shape.items or ANY, f"{path}[{number}]")
