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
from decube.parts.orchestrator.registry.admission.expressions import data_of, excluded_by
from decube.parts.orchestrator.registry.admission.matching import namespace_of
from decube.parts.orchestrator.registry.admission.policies.bound import BoundPolicies
from decube.parts.orchestrator.registry.admission.policies.changes import (
    with_configuration,
    with_patch,
)
from decube.parts.orchestrator.registry.admission.policies.params import Misconfigured, params_for
from decube.parts.orchestrator.registry.admission.versions import object_in, request_in
from decube.parts.orchestrator.registry.custom.patch_types import OBJECT, PATCHES, Wanted
from decube.parts.orchestrator.registry.custom.rule_messages import Evaluation

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.admission.policies.bound import Policy
    from decube.parts.orchestrator.registry.admission.reinvocation import Again
    from decube.parts.orchestrator.registry.admission.requests import AdmissionRequest
    from decube.parts.orchestrator.registry.custom.rule_process import RuleProcess
    from decube.parts.orchestrator.registry.known import Listers

    Complete = Callable[[AdmissionRequest, Object], Object]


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

    def __init__(self, known: Listers, process: RuleProcess, complete: Complete) -> None:
        self._known = known
        self._process = process
        self._complete = complete
        self._policies = BoundPolicies("MutatingAdmissionPolicy", known)

    async def change(self, request: AdmissionRequest, again: Again, *, is_first: bool) -> bool:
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
        self, policies: list[Policy], request: AdmissionRequest, failures: list[tuple[str, Reason]]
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
        self, call: _Call, request: AdmissionRequest, failures: list[tuple[str, Reason]]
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

    async def _data(self, call: _Call, request: AdmissionRequest) -> dict[str, Any]:
        namespaced = request.kind.is_namespaced
        namespace = await namespace_of(request, self._known) if namespaced else None
        seen = await request_in(request, call.kind, self._known.converter)
        found = data_of(seen, call.kind)
        return {**found, "params": call.params, "namespaceObject": namespace}

    async def _changed(self, call: _Call, mutation: Object, request: AdmissionRequest) -> Object:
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
