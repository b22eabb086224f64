"""RBAC `PolicyRule`s, and whether they allow an action. Pure.

A rule is Kubernetes' PolicyRule. It allows the verbs on resources of API groups, or on URLs that
are not resources. `*` stands for everything, `pods/log` for a subresource, `*/scale` for one of all
resources, and `/metrics/*` for the URLs below `/metrics/`. With names, a rule allows only actions
on these objects, so a list, a watch or a creation without a name is not allowed by it.
https://kubernetes.io/docs/reference/access-authn-authz/rbac/
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.access.permissions import Attributes, Permission

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

ALL: Final = "*"
_CACHE_ENTRIES_MAX: Final = 1024


class Rule(
    msgspec.Struct,
    frozen=True,
    omit_defaults=True,
    rename={
        "api_groups": "apiGroups",
        "resource_names": "resourceNames",
        "non_resource_urls": "nonResourceURLs",
    },
):
    """Verbs on resources, or on URLs that are not resources. The core group is ""."""

    verbs: tuple[str, ...] = ()
    api_groups: tuple[str, ...] = ()
    resources: tuple[str, ...] = ()
    resource_names: tuple[str, ...] = ()
    non_resource_urls: tuple[str, ...] = ()

    def allows(self, action: Attributes) -> bool:
        """Return whether the rule allows an action."""
        if action.path:
            return _has(self.verbs, action.permission.verb) and self._matches_url(action.path)
        return self.applies_to(action.permission) and self._matches_name(action.name)

    def applies_to(self, permission: Permission) -> bool:
        """Return whether the rule allows a permission on at least one object."""
        return (
            _has(self.verbs, permission.verb)
            and _has(self.api_groups, permission.group)
            and self._matches_resource(permission.resource)
        )

    def intersection(self, other: Rule) -> Rule | None:
        """Return what both rules allow, or None. It equals this rule if `other` covers it."""

        def common(field: str, accepts: Callable[[Rule, str], bool]) -> tuple[str, ...]:
            own = getattr(self, field)
            kept = tuple(value for value in own if accepts(other, value))
            if own and kept == own:
                return kept
            narrower = (value for value in getattr(other, field) if accepts(self, value))
            return tuple(dict.fromkeys((*kept, *narrower)))

        rule = Rule(
            verbs=common("verbs", lambda rule, verb: _has(rule.verbs, verb)),
            api_groups=common("api_groups", lambda rule, group: _has(rule.api_groups, group)),
            resources=common("resources", Rule._matches_resource),
            resource_names=common("resource_names", Rule._matches_name),
            non_resource_urls=common("non_resource_urls", Rule._matches_url),
        )
        if self.resource_names and not rule.resource_names:
            return None  # No names would mean all objects.
        return rule if any(actions([rule])) else None

    def _matches_name(self, name: str) -> bool:
        return not self.resource_names or (bool(name) and name in self.resource_names)

    def _matches_resource(self, resource: str) -> bool:
        if _has(self.resources, resource):
            return True
        _, slash, subresource = resource.partition("/")
        return bool(slash) and f"{ALL}/{subresource}" in self.resources

    def _matches_url(self, path: str) -> bool:
        return any(url_matches(pattern, path) for pattern in self.non_resource_urls)


EVERYTHING: Final = (
    Rule(verbs=(ALL,), api_groups=(ALL,), resources=(ALL,)),
    Rule(verbs=(ALL,), non_resource_urls=(ALL,)),
)
"""The rules of administrators."""


class RuleSet:
    """A set of rules, with a cache of the result for each permission."""

    def __init__(self, rules: Iterable[Rule] = ()) -> None:
        self.rules = tuple(dict.fromkeys(rules))
        # The names of the objects on which a permission is allowed; None: on all.
        self._names: dict[Permission, frozenset[str] | None] = {}

    def allows(self, action: Attributes) -> bool:
        """Return whether a rule allows an action."""
        if action.path:
            return any(rule.allows(action) for rule in self.rules)
        try:
            names = self._names[action.permission]
        except KeyError:
            names = self._allowed_object_names(action.permission)
        return names is None or (bool(action.name) and action.name in names)

    def _allowed_object_names(self, permission: Permission) -> frozenset[str] | None:
        matching = [rule for rule in self.rules if rule.applies_to(permission)]
        names = None
        if all(rule.resource_names for rule in matching):
            names = frozenset(name for rule in matching for name in rule.resource_names)
        if len(self._names) >= _CACHE_ENTRIES_MAX:
            self._names.clear()
        self._names[permission] = names
        return names


def actions(rules: Iterable[Rule]) -> Iterator[Attributes]:
    """Expand rules into single actions, like `BreakdownRule`. Only `*` allows `*`.

    So other rules contain these if they allow each of the actions.
    """
    for rule in rules:
        for verb in rule.verbs:
            for url in rule.non_resource_urls:
                yield Attributes(_make_permission(verb, "", ""), path=url)
            for group in rule.api_groups:
                for resource in rule.resources:
                    permission = _make_permission(verb, resource, group)
                    for name in rule.resource_names or ("",):
                        yield Attributes(permission, name=name)


def url_matches(pattern: str, path: str) -> bool:
    """Return whether an entry of `nonResourceURLs` matches a path, like `NonResourceURLMatches`."""
    return path == pattern or (pattern.endswith(ALL) and path.startswith(pattern.rstrip(ALL)))


def _make_permission(verb: str, resource: str, group: str) -> Permission:
    # Roles can contain verbs that DeCube does not use.
    return Permission(verb, resource, group)  # type: ignore[arg-type]


def _has(values: tuple[str, ...], value: str) -> bool:
    return value in values or ALL in values
