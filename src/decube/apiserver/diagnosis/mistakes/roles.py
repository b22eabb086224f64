"""Finds rules of roles that miss a built-in resource, by a wrong API group or a singular name.

These are suspicions: nobody may need the permission, and a CRD may get such a name.
"""

from __future__ import annotations

from collections import defaultdict
from functools import cache
from itertools import product
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.apiserver.diagnosis.findings import Finding
from decube.kube import kinds

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.apiserver.diagnosis.denied_request import DeniedRequest
    from decube.apiserver.diagnosis.findings import DiagnosedObjectRef
    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object

_RULES_MAX: Final = 200
"""Each rule is compared with all others."""
_RESOURCES_MAX: Final = 100


class _Miss(NamedTuple):
    """What a rule was probably meant to allow. `resource` is as in a `DeniedRequest`."""

    resource: str
    verbs: list[str]
    finding: Finding


def check_role(_: UserScopedLister, subject: DiagnosedObjectRef, role: Object) -> Iterator[Finding]:
    """Yield a suspicion for each resource that a rule misses, and no other rule grants."""
    return (miss.finding for miss in _misses(subject, role))


def find_rule_meant_for(
    view: UserScopedLister, subject: DiagnosedObjectRef, denied: DeniedRequest
) -> Finding | None:
    """Return the mistake without which a role would allow a request."""
    role = view.get(*subject) if view.can_check(*subject) else None
    for miss in _misses(subject, role) if role else ():
        if miss.resource == denied.resource and {"*", denied.verb} & {*miss.verbs}:
            return miss.finding
    return None


def _misses(subject: DiagnosedObjectRef, role: Object) -> Iterator[_Miss]:
    rules = role.get("rules") or []
    is_generated = subject.name.startswith(("system:", "decube:")) or role.get("aggregationRule")
    for rule in () if is_generated or len(rules) > _RULES_MAX else rules:
        groups, verbs = rule.get("apiGroups") or (), rule.get("verbs") or []
        if not groups or any(map(_may_be_extension, groups)):
            continue
        for written in (rule.get("resources") or [])[:_RESOURCES_MAX]:
            name, slash, subresource = written.partition("/")
            candidates = _kinds_by_name().get(name.lower(), [])
            suffix = slash + subresource
            if not candidates or _grants(rules, candidates, suffix, verbs):
                continue
            kind = next((item for item in candidates if item.group in groups), candidates[0])
            finding = _describe(subject, kind, name, has_group=bool({"*", kind.group} & {*groups}))
            yield _Miss(kind.group_resource + suffix, verbs, finding)


def _describe(
    subject: DiagnosedObjectRef, kind: ResourceKind, name: str, *, has_group: bool
) -> Finding:
    resource, group = f"the resource {kind.resource}", f'the API group "{kind.group}"'
    if name == kind.resource:
        reason, message = "WrongApiGroup", f"has a rule for {name} in the wrong API group"
        step = f"use {group} for {name}"
    else:
        reason, message = "WrongResourceName", f"has a rule for {name}, which is no resource"
        step = f"use {resource}" if has_group else f"use {resource} in {group}"
    return Finding(subject, reason, message, step, "warning", is_suspicion=True)


def _grants(
    rules: list[Mapping[str, Any]], candidates: list[ResourceKind], suffix: str, verbs: list[str]
) -> bool:
    """Return whether any rules allow the verbs. Charts often keep a rule for an older group."""
    granted = {
        verb
        for rule, kind in product(rules, candidates)
        if {"*", kind.group}.intersection(rule.get("apiGroups") or ())
        and {"*", f"*{suffix}", kind.resource + suffix}.intersection(rule.get("resources") or ())
        for verb in rule.get("verbs") or ()
    }
    # Constrained impersonation names nodes and accounts in the group of authentication.
    return "*" in granted or all(v in granted or v.startswith("impersonate:") for v in verbs)


def _may_be_extension(group: str) -> bool:
    """Return whether a group may have resources that are not built in. That of a CRD has a dot."""
    is_open = group.endswith(("decube.io", "metrics.k8s.io")) or group not in _built_in_groups()
    return "." in group and "/" not in group and is_open


@cache
def _built_in_groups() -> frozenset[str]:
    return frozenset(kind.group for kind in kinds.built_in_kinds())


@cache
def _kinds_by_name() -> dict[str, list[ResourceKind]]:
    by_name = defaultdict(list)
    for kind in kinds.built_in_kinds():
        if not _may_be_extension(kind.group):
            for name in {kind.resource, kind.singular}:
                by_name[name].append(kind)
    return dict(by_name)
