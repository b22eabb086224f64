"""Which requests a webhook or a policy is for: its rules and selectors."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.model.label_selector import read_selector
from decube.parts.orchestrator.model.errors import not_found
from decube.parts.orchestrator.model.kinds import NAMESPACES

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.admission.attributes import AdmissionAttributes
    from decube.parts.orchestrator.registry.cache.listers import Listers


class Match:
    """The requests that rules and selectors choose.

    `source` has the selectors and `matchPolicy`, and what is excluded.
    """

    def __init__(self, rules: Sequence[Object], source: Object) -> None:
        self._rules = rules
        self._excluded = source.get("excludeResourceRules") or ()
        self._is_exact = source.get("matchPolicy") == "Exact"
        self._namespaces = read_selector(source.get("namespaceSelector") or {})
        self._objects = read_selector(source.get("objectSelector") or {})

    async def kind_for(self, request: AdmissionAttributes, known: Listers) -> ResourceKind | None:
        """Return the kind in the version that the rules have, None for other requests.

        Raises `Refused` if the namespace does not exist.
        """
        kinds = [request.kind, *(() if self._is_exact else known.versions(request.kind))]
        if any(_chooses(rule, request, kind) for rule in self._excluded for kind in kinds):
            return None
        found = next(
            (kind for kind in kinds[:1] for rule in self._rules if _chooses(rule, request, kind)),
            None,
        ) or next(
            (kind for rule in self._rules for kind in kinds[1:] if _chooses(rule, request, kind)),
            None,
        )
        if found is None or not self._has_labels(request):
            return None
        return found if await self._is_in_namespace(request, known) else None

    def _has_labels(self, request: AdmissionAttributes) -> bool:
        """Return whether the new or the old object is selected."""
        return not self._objects.requirements or any(
            self._objects.matches(item["metadata"].get("labels") or {})
            for item in (request.item, request.old)
            if item is not None and "metadata" in item
        )

    async def _is_in_namespace(self, request: AdmissionAttributes, known: Listers) -> bool:
        if not self._namespaces.requirements or not request.namespace:
            return True
        namespace = await namespace_of(request, known)
        return self._namespaces.matches(namespace["metadata"].get("labels") or {})


async def namespace_of(request: AdmissionAttributes, known: Listers) -> Object:
    """Return the namespace of a request, with what the request changes. Raises `Refused`."""
    is_whole = request.kind.group_resource == "namespaces" and not request.client.subresource
    found = request.item if is_whole else None
    found = found or await known.get(NAMESPACES, "", request.namespace)
    if found is None:
        raise not_found(NAMESPACES, request.namespace)
    return found


def _chooses(rule: Object, request: AdmissionAttributes, kind: ResourceKind) -> bool:
    """Return whether a rule is for a request, if it came in this version of its kind."""
    names = rule.get("resourceNames")
    return (
        _has(rule["apiGroups"], kind.group)
        and _has(rule["apiVersions"], kind.version)
        and _has(rule["operations"], request.operation)
        and rule.get("scope", "*") in ("*", "Namespaced" if kind.is_namespaced else "Cluster")
        and any(_names(text, request) for text in rule["resources"])
        and (not names or request.name in names)
    )


def _has(values: Sequence[str], wanted: str) -> bool:
    return "*" in values or wanted in values


def _names(text: str, request: AdmissionAttributes) -> bool:
    """Return whether `RESOURCE` or `RESOURCE/SUBRESOURCE` is that of a request."""
    resource, _, part = text.partition("/")
    return resource in ("*", request.kind.resource) and part in ("*", request.client.subresource)
