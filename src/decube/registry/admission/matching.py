"""Matches requests against the `rules` and selectors of webhooks and admission policies."""

from __future__ import annotations

from functools import lru_cache
from itertools import chain, product
from typing import TYPE_CHECKING, Any, Final, Protocol

from decube.kube.errors import not_found
from decube.kube.kinds import NAMESPACES, ResourceKind
from decube.kube.metadata import AnyObject, labels_of
from decube.model.selector import read_selector

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from decube.registry.admission.attributes import AdmissionAttributes
    from decube.registry.cache.listers import ObjectLister

_RESOURCES_MAX: Final = 256


class RequestMatcher:
    """Decides whether an admission webhook, policy or policy binding applies to a request.

    `source` is the webhook, `matchConstraints` or `matchResources` that holds the selectors,
    `matchPolicy` and `excludeResourceRules`.
    """

    def __init__(self, rules: Sequence[Mapping[str, Any]], source: Mapping[str, Any]) -> None:
        self._rules = rules
        self._excluded = source.get("excludeResourceRules") or ()
        self._is_exact = source.get("matchPolicy") == "Exact"
        self._namespace_selector = read_selector(source.get("namespaceSelector") or {})
        self._object_selector = read_selector(source.get("objectSelector") or {})

    def has_rule_for_resource(self, group: str, resource: str) -> bool:
        """Return whether any request for a resource or its subresources can match."""
        return any(
            _contains_value_or_wildcard(rule["apiGroups"], group)
            and any(pattern.partition("/")[0] in ("*", resource) for pattern in rule["resources"])
            for rule in self._rules
        )

    async def find_matching_api_version(
        self, attributes: AdmissionAttributes, listers: ObjectLister
    ) -> ResourceKind | None:
        """Return the API version in which a webhook's or policy's rules match a request.

        Returns None if they do not match. Raises `StatusError` if the namespace does not exist.
        """
        equivalents = [] if self._is_exact else listers.other_api_versions_of_kind(attributes.kind)
        kinds = [attributes.kind, *equivalents]
        if any(_matches_rule(rule, attributes, kind) for rule in self._excluded for kind in kinds):
            return None
        # An exact match takes precedence over a match with an equivalent version.
        candidates = chain(product(self._rules, kinds[:1]), product(self._rules, equivalents))
        matches = (kind for rule, kind in candidates if _matches_rule(rule, attributes, kind))
        matched = next(matches, None)
        if matched is None or not self._matches_object_selector(attributes):
            return None
        return matched if await self._matches_namespace_selector(attributes, listers) else None

    def _matches_object_selector(self, attributes: AdmissionAttributes) -> bool:
        """Return whether `objectSelector` matches the new or the old object."""
        return not self._object_selector.requirements or any(
            self._object_selector.matches(labels_of(item))
            for item in (attributes.new, attributes.old)
            if item is not None and "metadata" in item
        )

    async def _matches_namespace_selector(
        self, attributes: AdmissionAttributes, listers: ObjectLister
    ) -> bool:
        has_namespace = attributes.kind.is_namespaced or attributes.kind is NAMESPACES
        if not self._namespace_selector.requirements or not has_namespace:
            return True
        namespace = await get_namespace_object(attributes, listers)
        return self._namespace_selector.matches(labels_of(namespace))


class _WebhookOrPolicy(Protocol):
    @property
    def matcher(self) -> RequestMatcher: ...


def index_webhooks_or_policies_by_resource[HookT: _WebhookOrPolicy](
    hooks: Iterable[HookT],
) -> Callable[[str, str], list[HookT]]:
    """Return a cached lookup of the webhooks or policies that have a rule for a `GroupResource`.

    This keeps the webhooks for one operator's kinds from slowing down writes of all other kinds.
    """
    candidates = list(hooks)

    @lru_cache(_RESOURCES_MAX)
    def lookup(group: str, resource: str) -> list[HookT]:
        return [hook for hook in candidates if hook.matcher.has_rule_for_resource(group, resource)]

    return lookup


async def get_namespace_object(attributes: AdmissionAttributes, listers: ObjectLister) -> AnyObject:
    """Return the Namespace object that an admission request is in. Raises `StatusError`.

    For a write of a Namespace, returns the request's new object.
    """
    writes_namespace = attributes.kind is NAMESPACES and not attributes.options.subresource
    namespace: AnyObject | None = attributes.new if writes_namespace else None
    namespace = namespace or await listers.get_from_cache_or_store(
        NAMESPACES, "", attributes.namespace
    )
    if namespace is None:
        raise not_found(NAMESPACES, attributes.namespace)
    return namespace


def _matches_rule(
    rule: Mapping[str, Any], attributes: AdmissionAttributes, kind: ResourceKind
) -> bool:
    """Return whether an admission rule matches a request in the API version of `kind`."""
    names = rule.get("resourceNames")
    return (
        _contains_value_or_wildcard(rule["apiGroups"], kind.group)
        and _contains_value_or_wildcard(rule["apiVersions"], kind.version)
        and _contains_value_or_wildcard(rule["operations"], attributes.operation)
        and rule.get("scope", "*") in ("*", "Namespaced" if kind.is_namespaced else "Cluster")
        and any(_matches_resource(resource, attributes) for resource in rule["resources"])
        and (not names or attributes.name in names)
    )


def _contains_value_or_wildcard(values: Sequence[str], value: str) -> bool:
    return "*" in values or value in values


def _matches_resource(pattern: str, attributes: AdmissionAttributes) -> bool:
    """Return whether `RESOURCE` or `RESOURCE/SUBRESOURCE` in a rule matches a request."""
    resource, _, subresource = pattern.partition("/")
    has_resource = resource in ("*", attributes.kind.resource)
    return has_resource and subresource in ("*", attributes.options.subresource)
