"""Which permissions running workloads have, and the users and groups that bindings name.

Whoever may change a workload can ask the API for the permissions of its account. So roles are read
without the user's permissions. Objects do not tell which are used, so each one counts.
"""

from __future__ import annotations

from collections import defaultdict
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from decube.access.authorization.rules import Rule, RuleSet, actions
from decube.apiserver.diagnosis.abilities.losses import Loss
from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding
from decube.kube import kinds
from decube.kube.metadata import name_of, namespace_of
from decube.kube.pods import projected_volume_sources

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.access.permissions import Attributes
    from decube.apiserver.diagnosis.abilities.workloads import Workloads
    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube import api
    from decube.kube.kinds import ResourceKind

_ACTIONS_MAX: Final = 10_000
"""The lists of a rule multiply."""


class _Holder(NamedTuple):
    """A user or a group. A service account is a user."""

    kind: str
    name: str


class _Grant(NamedTuple):
    binding: DiagnosedObjectRef
    rules: tuple[Rule, ...]


class Permissions:
    """The grants of each workload, user and group."""

    def __init__(self, view: UserScopedLister, workloads: Workloads) -> None:
        self._view, self._workloads = view, workloads
        self._grants = _grants_by_holder(view, kinds.CLUSTER_ROLE_BINDINGS, kinds.ROLE_BINDINGS)
        self._holders = {subject: _holders_of(view, w.pod) for subject, w in workloads.items()}

    def lost_in(self, after: Permissions) -> Iterator[Loss]:
        """Yield a loss for each workload, user and group that may no longer do something."""
        compared: dict[object, tuple[_Grant, Attributes] | None] = {}
        for subject, old in self._holders.items():
            new = after._holders.get(subject)
            if new is None or not self._workloads[subject].is_running:
                continue
            if (old, new) not in compared:
                compared[old, new] = self._first_lost(old, after, new)
            if lost := compared[old, new]:
                yield Loss(_describe_for_workload(subject, *lost, is_same_account=old == new))
        for holder in self._grants:
            is_person = not holder.name.startswith("system:")
            if is_person and (lost := self._first_lost((holder,), after, (holder,))):
                grant, action = lost
                message = f"no longer lets the {holder.kind.lower()} {holder.name} {_say(action)}"
                yield Loss(Finding(grant.binding, "PermissionLost", message))

    def _first_lost(
        self, old: tuple[_Holder, ...], after: Permissions, new: tuple[_Holder, ...]
    ) -> tuple[_Grant, Attributes] | None:
        kept = {grant.binding: grant for holder in new for grant in after._grants.get(holder, ())}
        for grant in (grant for holder in old for grant in self._grants.get(holder, ())):
            # Every account has these, so a pod that gives up its token only drops a default.
            is_common = not new and grant.binding.name.startswith("system:")
            if is_common or kept.get(grant.binding) == grant:
                continue
            scopes = ("", grant.binding.namespace)
            remaining = (item for item in kept.values() if item.binding.namespace in scopes)
            rules = RuleSet(rule for item in remaining for rule in item.rules)
            for action in islice(actions(grant.rules), _ACTIONS_MAX):
                if not rules.allows(action):
                    return grant, action
        return None


def is_allowed(view: UserScopedLister, pod: api.Pod, action: Attributes) -> bool:
    """Return whether a pod may do something in all namespaces; True if that is unknown."""
    if not view.unscoped.may_read(kinds.CLUSTER_ROLE_BINDINGS, "", ""):
        return True
    grants = view.memoize(_grants_by_holder, kinds.CLUSTER_ROLE_BINDINGS)
    return any(
        rule.allows(action)
        for holder in _holders_of(view, pod)
        for grant in grants.get(holder, ())
        for rule in grant.rules
    )


def _describe_for_workload(
    subject: DiagnosedObjectRef, grant: _Grant, action: Attributes, *, is_same_account: bool
) -> Finding:
    namespace = grant.binding.namespace
    scope = f" in the namespace {namespace}" if namespace else ""
    message = f"loses permissions, such as to {_say(action)}{scope}"
    if not is_same_account:
        step = "keep its `serviceAccountName` and its token, or bind the role to the new account"
        return Finding(subject, "PermissionLost", message, step)
    cause = Finding(grant.binding, "PermissionLost", "no longer grants that")
    step = "keep the binding and its role, unless the workload does not need them"
    return Finding(subject, "PermissionLost", message, step, cause=cause)


def _say(action: Attributes) -> str:
    verb, resource = str(action.permission.verb), action.permission.resource
    target = action.path or ("all resources" if resource == "*" else resource)
    return f"{'do everything with' if verb == '*' else verb} {target}"


def _holders_of(view: UserScopedLister, pod: api.Pod) -> tuple[_Holder, ...]:
    """Return the user and groups of a pod's token, or nothing if it has none."""
    spec, namespace, cluster = pod["spec"], namespace_of(pod), view.unscoped
    key = kinds.SERVICE_ACCOUNTS, namespace, spec.get("serviceAccountName") or "default"
    account: Any = cluster.get(*key) if cluster.may_read(*key) else {}
    if account is None:
        return ()
    is_mounted = spec.get("automountServiceAccountToken")
    if is_mounted is None:
        is_mounted = account.get("automountServiceAccountToken", True)
    sources = projected_volume_sources(pod)
    if not is_mounted and not any("serviceAccountToken" in source for source in sources):
        return ()
    groups = "system:serviceaccounts", f"system:serviceaccounts:{namespace}", "system:authenticated"
    return _account(namespace, key[2]), *(_Holder("Group", group) for group in groups)


def _account(namespace: str, name: str) -> _Holder:
    return _Holder("User", f"system:serviceaccount:{namespace}:{name}")


def _grants_by_holder(
    view: UserScopedLister, *binding_kinds: ResourceKind
) -> dict[_Holder, list[_Grant]]:
    grants = defaultdict[_Holder, list[_Grant]](list)
    for kind in binding_kinds:
        bindings: list[Any] = view.unscoped.list_if_allowed(kind, "")
        for binding in bindings:
            namespace, role = namespace_of(binding), binding["roleRef"]
            scope = namespace if role["kind"] == kinds.ROLES.kind else ""
            rules = view.memoize(_rules_of_role, scope, role["name"])
            grant = _Grant(DiagnosedObjectRef(kind, namespace, name_of(binding)), rules)
            for subject in binding.get("subjects") or ():
                holder = _Holder(subject["kind"], subject["name"])
                if holder.kind == kinds.SERVICE_ACCOUNTS.kind:
                    holder = _account(subject.get("namespace") or namespace, holder.name)
                grants[holder].append(grant)
    return dict(grants)


def _rules_of_role(view: UserScopedLister, namespace: str, name: str) -> tuple[Rule, ...]:
    key = (kinds.ROLES if namespace else kinds.CLUSTER_ROLES), namespace, name
    role: Any = view.unscoped.get(*key) if view.unscoped.may_read(*key) else None
    rules = (role or {}).get("rules") or ()
    return tuple(
        msgspec.convert({field: value for field, value in rule.items() if value}, Rule)
        for rule in rules
    )
