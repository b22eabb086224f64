"""Prevents privilege escalation: users can only grant permissions that they hold.

As in Kubernetes, two verbs lift this: `escalate` on a role allows any rules in it, and `bind` on a
role allows bindings to it. An aggregated ClusterRole can collect any rules, so only users that may
do everything can write one.
"""

from __future__ import annotations

import math
from collections import defaultdict
from typing import TYPE_CHECKING, Final

from decube.access.authorization.resolver import display_name
from decube.access.authorization.rules import ALL, EVERYTHING, Rule, RuleSet, actions, url_matches
from decube.access.authorization.types import (
    GROUP,
    AnyBinding,
    AnyRole,
    ClusterRole,
    ClusterRoleBinding,
    Role,
)
from decube.access.permissions import Attributes, Permission
from decube.access.users import ADMINISTRATORS
from decube.kit.errors import Denied, Invalid, NotFound
from decube.kit.text import join_abbreviated

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from decube.access.authorization.resolver import RuleResolver
    from decube.access.users import User

NAMED_MAX: Final = 3
"""Missing actions that a message names."""
_STEPS_MAX: Final = 100_000
_RULE_STEPS: Final = 20
_LISTED_MAX: Final = 1000
"""Up to this many actions, each missing one is listed. After them, one for each rule."""
_Masks = dict[int, str]
"""The masks of a list of values, each with a value that has it."""


def check_escalation(
    resolver: RuleResolver,
    user: User,
    obj: AnyRole | AnyBinding,
    old: AnyRole | AnyBinding | None,
) -> None:
    """Raise `Denied` if writing a role or binding would escalate the user's privileges.

    Also raises `NotFound` for a binding to a missing role, and `Invalid` for a changed `roleRef`.
    """
    held = RuleSet(EVERYTHING)
    if ADMINISTRATORS not in user.groups:
        held = resolver.rules_of(user, obj.metadata.namespace)
    if isinstance(obj, Role | ClusterRole):
        _check_role_escalation(held, user, obj, old)
    else:
        _check_binding_escalation(resolver, held, user, obj, old)


def _check_role_escalation(held: RuleSet, user: User, role: AnyRole, old: object) -> None:
    resource = "roles" if isinstance(role, Role) else "clusterroles"
    if held.allows(_action_on_role("escalate", resource, role.metadata.name)):
        return
    title = f"write {resource[:-1]} {role.metadata.name}"
    _check_rules_held(held, role.rules or (), user, title)
    if _is_aggregated(role) or _is_aggregated(old):
        _check_rules_held(held, EVERYTHING, user, f"{title}, which collects the rules of others")


def _check_binding_escalation(
    resolver: RuleResolver, held: RuleSet, user: User, binding: AnyBinding, old: object
) -> None:
    ref, namespace = binding.role_ref, binding.metadata.namespace
    if not isinstance(old, AnyBinding | None) or (old and old.role_ref != ref):
        raise Invalid(
            "roleRef cannot be changed: delete the binding and create a new one", field="roleRef"
        )
    resource = "roles" if ref.kind == "Role" else "clusterroles"
    if held.allows(_action_on_role("bind", resource, ref.name)):
        return
    granted = resolver.rules_of_role(ref, namespace)
    if granted is None:
        raise NotFound(f"{resource[:-1]} {ref.name} not found")
    where = "everywhere" if isinstance(binding, ClusterRoleBinding) else f"in {namespace}"
    _check_rules_held(held, granted.rules, user, f"grant {resource[:-1]} {ref.name} {where}")


def _check_rules_held(held: RuleSet, rules: Iterable[Rule], user: User, action: str) -> None:
    missing = [str(action) for action in missing_actions(held, rules)]
    if missing:
        raise Denied(
            f"{display_name(user)} may not {action}, because it allows more than the user may do: "
            f"{join_abbreviated(missing, NAMED_MAX)}",
            user=user.name,
        )


def _action_on_role(verb: str, resource: str, name: str) -> Attributes:
    permission = Permission(verb, resource, GROUP)  # type: ignore[arg-type]
    return Attributes(permission, name=name)


def _is_aggregated(role: object) -> bool:
    return isinstance(role, ClusterRole) and role.aggregation_rule is not None


def missing_actions(held: RuleSet, rules: Iterable[Rule]) -> list[Attributes]:
    """Return actions that `rules` allow and `held` does not, like `validation.Covers`.

    Raises `Denied` if the rules are too many to compare.
    """
    coverage, listed = _RuleCoverage(held.rules), 0
    missing: list[Attributes] = []
    for rule in dict.fromkeys(rules):
        example = coverage.uncovered(rule)
        if example is None:
            continue
        listed += _action_count(rule)
        candidates = actions([rule if listed <= _LISTED_MAX else example])
        missing += [action for action in candidates if not held.allows(action)] or actions(
            [example]
        )
        if len(missing) >= _LISTED_MAX:
            break
    return missing


def _action_count(rule: Rule) -> int:
    objects = math.prod(map(len, (rule.api_groups, rule.resources, rule.resource_names or ("",))))
    return len(rule.verbs) * (objects + len(rule.non_resource_urls))


class _RuleCoverage:
    """Finds actions that a user's rules do not allow, without enumerating them.

    A rule with 1,000 verbs, groups and resources has 15 kB and allows a billion actions. So each
    value gets a bit mask of the user's rules that accept it. An action is allowed if the masks of
    its values share a bit, and few masks differ.
    """

    def __init__(self, rules: Sequence[Rule]) -> None:
        self._steps = 0
        self._verbs = _index_rules_by_value(rule.verbs for rule in rules)
        self._groups = _index_rules_by_value(rule.api_groups for rule in rules)
        self._resources = _index_rules_by_value(rule.resources for rule in rules)
        self._names = _index_rules_by_value(rule.resource_names for rule in rules)
        self._any_name = sum(1 << bit for bit, rule in enumerate(rules) if not rule.resource_names)
        self._urls = _index_rules_by_value(rule.non_resource_urls for rule in rules)

    def uncovered(self, rule: Rule) -> Rule | None:
        """Return a rule with one action of `rule` that is not allowed; None if all are."""
        lists = (rule.verbs, rule.api_groups, rule.resources, rule.resource_names)
        self._count_steps(_RULE_STEPS + sum(map(len, lists)))
        self._count_steps(len(rule.non_resource_urls) * (1 + len(self._urls)))
        verbs = {_rules_matching(self._verbs, verb): verb for verb in rule.verbs}
        urls = {self._rules_for_url(url): url for url in rule.non_resource_urls}
        if values := self._find_uncovered(verbs, urls):
            return Rule(verbs=values[:1], non_resource_urls=values[1:])
        groups = {_rules_matching(self._groups, group): group for group in rule.api_groups}
        resources = {self._rules_for_resource(resource): resource for resource in rule.resources}
        names = {self._rules_for_name(name): name for name in rule.resource_names or ("",)}
        if values := self._find_uncovered(verbs, groups, resources, names):
            return Rule(values[:1], values[1:2], values[2:3], values[3:])
        return None

    def _find_uncovered(self, *lists: _Masks) -> tuple[str, ...]:
        """Return one value per list such that no held rule allows the combination, or ()."""
        combinations: dict[int, tuple[str, ...]] = {-1: ()}
        for masks in lists:
            self._count_steps(len(combinations) * len(masks))
            combinations = {
                common & mask: (*values, value)
                for common, values in combinations.items()
                for mask, value in masks.items()
            }
        return combinations.get(0, ())

    def _rules_for_resource(self, resource: str) -> int:
        _, slash, subresource = resource.partition("/")
        of_all = self._resources.get(f"{ALL}/{subresource}", 0) if slash else 0
        return _rules_matching(self._resources, resource) | of_all

    def _rules_for_name(self, name: str) -> int:
        return self._any_name | (self._names.get(name, 0) if name else 0)

    def _rules_for_url(self, path: str) -> int:
        combined = 0
        for url, mask in self._urls.items():
            if url_matches(url, path):
                combined |= mask
        return combined

    def _count_steps(self, steps: int) -> None:
        self._steps += steps
        if self._steps > _STEPS_MAX:
            raise Denied(
                "the role has too many rules to compare them with those of the user: split it, or "
                "ask an administrator to write it"
            )


def _index_rules_by_value(lists: Iterable[tuple[str, ...]]) -> dict[str, int]:
    masks: defaultdict[str, int] = defaultdict(int)
    for bit, values in enumerate(lists):
        for value in values:
            masks[value] |= 1 << bit
    return dict(masks)


def _rules_matching(index: dict[str, int], value: str) -> int:
    return index.get(value, 0) | index.get(ALL, 0)
