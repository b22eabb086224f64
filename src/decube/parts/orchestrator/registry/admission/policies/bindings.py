"""Policies with their bindings, prepared for matching."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.model.label_selector import read_selector
from decube.parts.orchestrator.model.kinds import kind_of
from decube.parts.orchestrator.registry.admission.matching import Match

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.admission.attributes import AdmissionAttributes
    from decube.parts.orchestrator.registry.cache.listers import Listers

_VERSION: Final = "admissionregistration.k8s.io/v1"
_ALL: Final = {"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["*/*"]}


class Policy(NamedTuple):
    """A policy, and for which requests it and each of its bindings are."""

    source: Object
    match: Match
    bindings: list[tuple[Object, Match]]

    @property
    def name(self) -> str:
        """Its name, as in messages."""
        return str(self.source["metadata"]["name"])

    @property
    def is_strict(self) -> bool:
        """Whether a request is refused if the policy fails."""
        return bool(self.source["spec"].get("failurePolicy") != "Ignore")

    @property
    def variables(self) -> tuple[tuple[str, str], ...]:
        """The variables that it defines, each with its expression."""
        found = self.source["spec"].get("variables") or ()
        return tuple((one["name"], one["expression"]) for one in found)


class BoundPolicies:
    """The policies of a kind that have bindings, by name."""

    def __init__(self, kind: str, known: Listers) -> None:
        self._kind = kind_of(_VERSION, kind)
        self._binding_kind = kind_of(_VERSION, f"{kind}Binding")
        self._known = known
        self._seen: tuple[list[Object], list[Object]] = ([], [])
        self._policies: list[Policy] = []

    async def all(self) -> list[Policy]:
        """Return all policies. They are prepared again only after a change."""
        policies = await self._known.all(self._kind)
        bindings = await self._known.all(self._binding_kind)
        if policies is not self._seen[0] or bindings is not self._seen[1]:
            self._policies = list(_prepared(policies, bindings))
            self._seen = (policies, bindings)
        return self._policies


def _prepared(policies: list[Object], bindings: list[Object]) -> Iterator[Policy]:
    for policy in policies:
        own = [one for one in bindings if one["spec"]["policyName"] == policy["metadata"]["name"]]
        if own:
            chosen = policy["spec"]["matchConstraints"]
            matches = [one["spec"].get("matchResources") or {} for one in own]
            yield Policy(
                policy,
                Match(chosen.get("resourceRules") or (), chosen),
                [
                    (one, Match(match.get("resourceRules") or (_ALL,), match))
                    for one, match in zip(own, matches, strict=True)
                ],
            )


# MERGED The parameters of a policy: objects to which its bindings refer.


class Misconfigured(Exception):
    """A binding that cannot be used for a request."""


async def params_for(
    policy: Object, binding: Object, request: AdmissionAttributes, known: Listers
) -> list[Object | None]:
    """Return the parameters; a policy is evaluated for each. Raises `Misconfigured`."""
    wanted, reference = policy["spec"].get("paramKind"), binding["spec"].get("paramRef")
    if wanted is None or reference is None:
        return [None]
    kind = known.kind_named(wanted["apiVersion"], wanted["kind"])
    if kind is None:
        text = f"{wanted['apiVersion']}, Kind={wanted['kind']}"
        raise Misconfigured(f"failed to find resource referenced by paramKind: '{text}'")
    namespace = reference.get("namespace") or ""
    if namespace and not kind.is_namespaced:
        text = "paramRef.namespace must not be provided for a cluster-scoped `paramKind`"
        raise Misconfigured(text)
    if kind.is_namespaced:
        namespace = namespace or request.namespace
        if not namespace:
            text = (
                "cannot use namespaced paramRef in policy binding that matches cluster-scoped "
                "resources"
            )
            raise Misconfigured(text)
    if name := reference.get("name"):
        found = await known.get(kind, namespace, name)
        params: list[Object | None] = [] if found is None else [found]
    else:
        selector = read_selector(reference.get("selector") or {})
        params = [
            one
            for one in await known.all(kind, namespace)
            if selector.matches(one["metadata"].get("labels") or {})
        ]
    if not params and reference.get("parameterNotFoundAction") == "Deny":
        raise Misconfigured(
            "no params found for policy binding with `Deny` parameterNotFoundAction"
        )
    return params
