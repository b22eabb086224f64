"""Keeps a restore from widening access or quotas. Pure.

Guards are the objects that grant or limit something. One that exists stays as it is. One that is
missing comes back if it only limits, or if it grants something to an application that is itself
coming back. Absence cannot tell a mistake from a revocation, so people get no missing role back.
For a deleted namespace, the guards that it had last count as those that exist.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.backups.server.restoring.target import roles_bound_by
from decube.backups.types import Return
from decube.kube.devices.claims import ADMIN_ACCESS_LABEL
from decube.kube.teams.fallback import is_fallback
from decube.kube.teams.policy import ANNOTATION_PREFIX, TEAM_LABEL
from decube.model.https import LIMIT_ANNOTATION
from decube.model.selector import LabelSelector
from decube.object_transfer.cleaning import TOKEN_TYPE, clean
from decube.object_transfer.items import CLAIM, RBAC, Item, merged

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.backups.server.restoring.target import Target
    from decube.client.kubernetes.resource import Object
    from decube.object_transfer.items import Key

NETWORK_POLICY: Final = "NetworkPolicy.networking.k8s.io"
LIMITS: Final = ("ResourceQuota", "LimitRange")
_POD_SECURITY: Final = "pod-security.kubernetes.io/"
_TEAM: Final = (TEAM_LABEL, ANNOTATION_PREFIX, LIMIT_ANNOTATION)
_ACCOUNT_OF_TOKEN: Final = "kubernetes.io/service-account.name"  # noqa: S105 - an annotation
_CHANGED: Final = "it has changed since the backup, and grants or limits access"
_REMOVED: Final = "it would grant access that was removed"


class Verdict(NamedTuple):
    """What to write, if anything, and why that is less than the backup has."""

    item: Item | None
    reason: str = ""


def is_guard(item: Item) -> bool:
    """Return whether an object grants or limits access or resources."""
    return item.kind.group == RBAC or item.type in (*LIMITS, NETWORK_POLICY) or is_token(item)


def is_token(item: Item) -> bool:
    """Return whether an object is a Secret with a ServiceAccount's token."""
    return item.type == "Secret" and item.get("type") == TOKEN_TYPE


def find_return(items: Sequence[Item], target: Target, saved_uid: str) -> Return:
    """Return what comes back as a whole: the namespace, or applications with their accounts."""
    accounts = {item.name for item in items if item.type == "ServiceAccount"} | {"default"}
    namespace = target.namespace
    # `decube teams apply`, and the restore of a single volume, may have prepared the namespace.
    is_empty = not target.pod_labels and not any(
        item.namespace and item.type != CLAIM and not (is_guard(item) or is_default_account(item))
        for item in target.existing.values()
    )
    if namespace is None or (namespace.uid != saved_uid and is_empty):
        return Return(is_whole=True, accounts=tuple(sorted(accounts)))
    missing = [item for item in items if item.key not in target.existing]
    policies = [
        policy.name
        for policy in missing
        if policy.type == NETWORK_POLICY and _selects_only(policy, missing, target)
    ]
    return Return(is_whole=False, accounts=_returning_accounts(missing), policies=tuple(policies))


def _returning_accounts(missing: Sequence[Item]) -> tuple[str, ...]:
    deleted = {item.name for item in missing if item.type == "ServiceAccount"}
    used = {item.pod_spec.get("serviceAccountName") for item in missing}
    return tuple(sorted(deleted & used))


def _selects_only(policy: Item, missing: Sequence[Item], target: Target) -> bool:
    """Return whether a NetworkPolicy is for workloads that are missing, and for no others."""
    selector = msgspec.convert(policy.get("spec", "podSelector") or {}, LabelSelector).selector()

    def selects(workload: Item) -> bool:
        return bool(workload.pod_spec) and selector.matches(workload.pod_labels)

    is_for_others = any(map(selector.matches, target.pod_labels)) or any(
        map(selects, target.existing.values())
    )
    return bool(selector.requirements) and any(map(selects, missing)) and not is_for_others


def is_default_account(item: Item) -> bool:
    """Return whether an object is the ServiceAccount that every namespace gets."""
    return (item.type, item.name) == ("ServiceAccount", "default")


def judge_guard(  # noqa: PLR0911 - one for each rule
    item: Item, target: Target, returning: Return, namespace: str, saved_policies: set[str]
) -> Verdict:
    """Return what a restore may write of a guard."""
    if current := target.existing.get(item.key):
        if _content(current) != _content(item):
            return Verdict(None, _CHANGED)
        return Verdict(None if is_token(item) else item)  # Its token would be replaced.
    if item.type in LIMITS:
        return Verdict(item)
    if item.type == NETWORK_POLICY:
        # Policies add up: with another one in force, each rule admits more.
        others = target.policies - (saved_policies if returning.is_whole else set())
        has_rules = item.get("spec", "ingress") or item.get("spec", "egress")
        widens = has_rules and others and item.name not in returning.policies
        return Verdict(None, _REMOVED) if widens else Verdict(item)
    if is_token(item):
        is_back = item.annotations.get(_ACCOUNT_OF_TOKEN) in returning.accounts
        return Verdict(item) if is_back else Verdict(None, _REMOVED)
    # The deletion of a namespace leaves cluster-scoped objects, so somebody has removed them.
    if not item.namespace and not (target.is_newer_cluster and returning.accounts):
        return Verdict(None, _REMOVED)
    if item.get("roleRef"):
        return _judge_binding(item, returning, namespace)
    is_bound = bool(item.namespace) and item.name in target.bound_roles
    return Verdict(None, _REMOVED) if is_bound and not returning.is_whole else Verdict(item)


def judge_by_last_guards(
    items: Sequence[Item], target: Target, namespace: str
) -> dict[Key, Verdict]:
    """Return what a restore may write of a deleted Namespace and its guards, by `target.last`."""
    last = target.last.values()
    before = replace(
        target,
        existing=target.last,
        bound_roles=roles_bound_by(item.obj for item in last if item.get("roleRef")),
        policies=frozenset(
            item.name for item in last if item.type == NETWORK_POLICY and not is_fallback(item.obj)
        ),
    )
    # An application may have been removed with its accounts just before the namespace.
    accounts = _returning_accounts([item for item in items if item.key not in target.last])
    returning = Return(is_whole=False, accounts=accounts)
    verdicts = {}
    for item in items:
        current = target.last.get(item.key)
        if item.type == "Namespace" and current:
            verdicts[item.key] = judge_namespace(item, current, before, returning, overwrite=True)
        elif current and is_guard(item):
            is_same = _content(current) == _content(item)
            verdicts[item.key] = Verdict(item) if is_same else Verdict(clean(current), _CHANGED)
        elif item.namespace and is_guard(item) and not is_token(item):
            verdicts[item.key] = judge_guard(item, before, returning, namespace, set())
    return verdicts


def judge_namespace(
    saved: Item, current: Item, target: Target, returning: Return, *, overwrite: bool
) -> Verdict:
    """Return an existing Namespace with saved labels and annotations. It loses none."""
    own = {*current.labels, *current.annotations}
    guarded = [(_POD_SECURITY,), _TEAM, (ADMIN_ACCESS_LABEL,)]
    selected = target.selected_labels
    if returning.is_whole:  # Where it has no such guard, it gets the saved one.
        guarded = [group for group in guarded if any(key.startswith(group) for key in own)]
    else:
        selected |= target.admission_labels
    patch: Object = {"labels": {}, "annotations": {}}
    withheld = []
    for field, values in patch.items():
        present = current.get("metadata", field) or {}
        for key, value in (saved.get("metadata", field) or {}).items():
            if present.get(key) == value:
                continue
            is_selected = field == "labels" and key in selected
            if is_selected or any(key.startswith(group) for group in guarded):
                withheld.append(key)
            elif overwrite or (returning.is_whole and key not in present):
                values[key] = value
    reason = f"its {', '.join(withheld)} would change who may do what" if withheld else ""
    return Verdict(current.with_object(merged(clean(current).obj, {"metadata": patch})), reason)


def _judge_binding(binding: Item, returning: Return, namespace: str) -> Verdict:
    def is_back(subject: Object) -> bool:
        if subject["kind"] == "ServiceAccount":
            is_own = (subject.get("namespace") or binding.namespace) == namespace
            return is_own and subject["name"] in returning.accounts
        if subject["kind"] == "Group":
            return returning.is_whole and subject["name"] == f"system:serviceaccounts:{namespace}"
        prefix, _, account = subject["name"].rpartition(":")
        return prefix == f"system:serviceaccount:{namespace}" and account in returning.accounts

    subjects = binding.get("subjects") or []
    if (kept := list(filter(is_back, subjects))) == subjects:
        return Verdict(binding)
    if not kept:
        return Verdict(None, _REMOVED)
    reason = "it has only the service accounts that came back, and none of its other subjects"
    return Verdict(binding.with_object({**binding.obj, "subjects": kept}), reason)


def _content(item: Item) -> Object:
    return {name: value for name, value in clean(item).obj.items() if name != "metadata"}
