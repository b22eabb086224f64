"""Finds what some rules allow beyond the rules of a user. Pure.

A rule with 1,000 verbs, groups and resources has 15 kB and allows a billion actions, so they are
not tried one by one. Each value gets a bit mask of the user's rules that accept it. An action is
allowed if the masks of its values share a bit, and few masks differ.
"""

from __future__ import annotations

import math
from collections import defaultdict
from typing import TYPE_CHECKING, Final

from decube.access.authorization.rules import ALL, Rule, actions
from decube.kit.errors import Denied

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from decube.access.authorization.rules import RuleSet
    from decube.access.permissions import Attributes

_STEPS_MAX: Final = 100_000
_RULE_STEPS: Final = 20
_LISTED_MAX: Final = 1000
"""Up to this many actions, each missing one is listed. After them, one for each rule."""

_Masks = dict[int, str]
"""The masks of a list of values, each with a value that has it."""


def missing_actions(own: RuleSet, rules: Iterable[Rule]) -> list[Attributes]:
    """Return actions that `rules` allow and `own` does not; none only if there are none.

    Raises `Denied` if the rules are too many to compare.
    """
    coverage, listed = _Coverage(own.rules), 0
    missing: list[Attributes] = []
    for rule in dict.fromkeys(rules):
        example = coverage.uncovered(rule)
        if example is None:
            continue
        listed += _action_count(rule)
        candidates = actions([rule if listed <= _LISTED_MAX else example])
        missing += [action for action in candidates if not own.allows(action)] or actions([example])
        if len(missing) >= _LISTED_MAX:
            break
    return missing


def _action_count(rule: Rule) -> int:
    objects = math.prod(map(len, (rule.api_groups, rule.resources, rule.resource_names or ("",))))
    return len(rule.verbs) * (objects + len(rule.non_resource_urls))


class _Coverage:
    """The rules of a user, by the values that they accept."""

    def __init__(self, rules: Sequence[Rule]) -> None:
        self._steps = 0
        self._verbs = _index(rule.verbs for rule in rules)
        self._groups = _index(rule.api_groups for rule in rules)
        self._resources = _index(rule.resources for rule in rules)
        self._names = _index(rule.resource_names for rule in rules)
        self._any_name = sum(1 << bit for bit, rule in enumerate(rules) if not rule.resource_names)
        self._urls = _index(rule.non_resource_urls for rule in rules)

    def uncovered(self, rule: Rule) -> Rule | None:
        """Return a rule with one action of `rule` that is not allowed; None if all are."""
        lists = (rule.verbs, rule.api_groups, rule.resources, rule.resource_names)
        self._count(_RULE_STEPS + sum(map(len, lists)))
        self._count(len(rule.non_resource_urls) * (1 + len(self._urls)))
        verbs = {_mask(self._verbs, verb): verb for verb in rule.verbs}
        urls = {self._url_mask(url): url for url in rule.non_resource_urls}
        if found := self._disjoint(verbs, urls):
            return Rule(verbs=found[:1], non_resource_urls=found[1:])
        groups = {_mask(self._groups, group): group for group in rule.api_groups}
        resources = {self._resource_mask(resource): resource for resource in rule.resources}
        names = {self._name_mask(name): name for name in rule.resource_names or ("",)}
        if found := self._disjoint(verbs, groups, resources, names):
            return Rule(found[:1], found[1:2], found[2:3], found[3:])
        return None

    def _disjoint(self, *lists: _Masks) -> tuple[str, ...]:
        """Return a value of each list such that no rule accepts them all, or nothing."""
        combinations: dict[int, tuple[str, ...]] = {-1: ()}
        for masks in lists:
            self._count(len(combinations) * len(masks))
            combinations = {
                common & mask: (*values, value)
                for common, values in combinations.items()
                for mask, value in masks.items()
            }
        return combinations.get(0, ())

    def _resource_mask(self, resource: str) -> int:
        _, slash, subresource = resource.partition("/")
        of_all = self._resources.get(f"{ALL}/{subresource}", 0) if slash else 0
        return _mask(self._resources, resource) | of_all

    def _name_mask(self, name: str) -> int:
        return self._any_name | (self._names.get(name, 0) if name else 0)

    def _url_mask(self, path: str) -> int:
        found = 0
        for url, mask in self._urls.items():
            if path == url or (url.endswith(ALL) and path.startswith(url.rstrip(ALL))):
                found |= mask
        return found

    def _count(self, steps: int) -> None:
        self._steps += steps
        if self._steps > _STEPS_MAX:
            raise Denied(
                "the role has too many rules to compare them with those of the user: split it, or "
                "ask an administrator to write it"
            )


def _index(lists: Iterable[tuple[str, ...]]) -> dict[str, int]:
    masks: defaultdict[str, int] = defaultdict(int)
    for bit, values in enumerate(lists):
        for value in values:
            masks[value] |= 1 << bit
    return dict(masks)


def _mask(index: dict[str, int], value: str) -> int:
    return index.get(value, 0) | index.get(ALL, 0)
