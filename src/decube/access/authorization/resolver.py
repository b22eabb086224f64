"""Resolves the rules of users and roles, caches them, and explains denials.

A user has the rules of the roles bound to its name or groups. An executor may also do its own work:
a role for all executors would let each take the runs and secrets of the others. An aggregated
ClusterRole has the rules of all ClusterRoles that it selects, recursively. In Kubernetes a
controller copies them into the role; here they are resolved on demand.
"""

from __future__ import annotations

import shlex
from functools import lru_cache
from itertools import chain, islice
from typing import TYPE_CHECKING, Final

from decube.access.authorization.kinds import RBAC_KINDS
from decube.access.authorization.rules import Rule, RuleSet
from decube.access.authorization.types import RoleRef
from decube.access.permissions import Permission
from decube.access.users import AUTHENTICATED, EXECUTOR_PREFIX, EXECUTORS, UNAUTHENTICATED, User
from decube.kit.errors import Denied

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.access.authorization.policies import CachedRole, PolicyCaches
    from decube.access.permissions import Attributes

_CACHE_ENTRIES_MAX: Final = 4096
_HINT_BINDINGS_MAX: Final = 10
_NAMESPACED: Final = (
    *("pods", "jobs", "jobs/secrets", "schedules", "triggers", "images", "variables"),
    *("backups", "backups/move", "backups/restore", "backups/schedule", "backups/verify"),
    *("jobsources", "jobsources/sync", "sharedsecrets", "vaultsecrets"),
    *("teamalerts", "teamreceivers", "teamsilences"),
    *(kind.resource for kind in RBAC_KINDS if kind.is_namespaced),
)
_CREATE_TOKENS: Final = Permission("create", "tokens")
_GET_NODE_INFO: Final = Permission("get", "nodeinfo")
WORK: Final = Permission("update", "executors/work")
_BASIC_USER: Final = "system:basic-user"
_ROLES_WEAKEST_FIRST: Final = ("view", "edit", "admin", "cluster-admin")


class RuleResolver:
    """Resolves and caches rules, like `DefaultRuleResolver`. Used on one event loop."""

    def __init__(self, policies: PolicyCaches) -> None:
        self._policies = policies
        self._changes = self._role_changes = -1
        self._by_user: dict[tuple[str, tuple[str, ...], str], RuleSet] = {}
        self._by_role: dict[tuple[RoleRef, str], RuleSet] = {}
        # Users with the same roles share one rule set and its decisions, in all namespaces.
        self._merge_rules = lru_cache(_CACHE_ENTRIES_MAX)(_merge_rules)

    def rules_of(self, user: User, namespace: str) -> RuleSet:
        """Return a user's rules in a namespace, or with "" the cluster-wide ones."""
        if self._changes != self._policies.changes:
            self._clear_cache()
        key = (user.name, user.groups, namespace)
        rule_set = self._by_user.get(key)
        if rule_set is None:
            if len(self._by_user) >= _CACHE_ENTRIES_MAX:
                self._by_user.clear()
            roles = self._bound_roles(user, namespace)
            rule_set = self._by_user[key] = self._merge_rules(_implicit_rules(user), roles)
        return rule_set

    def rules_of_role(self, ref: RoleRef, namespace: str = "") -> RuleSet | None:
        """Return the rules of the role that a binding in `namespace` refers to, or None."""
        if self._changes != self._policies.changes:
            self._clear_cache()
        key = (ref, "" if ref.kind == "ClusterRole" else namespace)
        if (rule_set := self._by_role.get(key)) is None:
            role = self._policies.role(ref, namespace)
            if role is None:
                return None
            if len(self._by_role) >= _CACHE_ENTRIES_MAX:
                self._by_role.clear()
            rule_set = self._by_role[key] = RuleSet(self._collect_role_rules(role))
        return rule_set

    def namespaces_of(self, user: User) -> list[str]:
        """Return the namespaces in which a user has a RoleBinding, sorted."""
        bound = chain.from_iterable(map(self._policies.namespaces_of, _subjects_of(user)))
        return sorted(set(bound) - {""})

    def home_namespaces(self, user: User) -> list[str]:
        """Return the namespaces of a user who has no other roles than everybody elsewhere."""
        namespaces = self.namespaces_of(user)
        if not namespaces:
            return []
        anybody = User(name="", groups=(AUTHENTICATED,), method="internal")
        common = set(self.rules_of(anybody, "").rules)
        return namespaces if common.issuperset(self.rules_of(user, "").rules) else []

    def namespaces_that_allow(self, user: User, action: Attributes) -> list[str]:
        """Return some of the namespaces in which a user's roles include an action."""
        bound = chain.from_iterable(map(self._policies.namespaces_of, _subjects_of(user)))
        namespaces = sorted(set(islice(bound, _HINT_BINDINGS_MAX)))
        return [name for name in namespaces if self.rules_of(user, name).allows(action)]

    def allows_any_object(self, user: User, permission: Permission) -> bool:
        """Return whether a user's roles include a permission, whatever its namespace and name."""
        bound = chain.from_iterable(map(self._policies.namespaces_of, _subjects_of(user)))
        rule_sets = (self.rules_of(user, namespace) for namespace in chain([""], bound))
        return any(rule.applies_to(permission) for rules in rule_sets for rule in rules.rules)

    def _clear_cache(self) -> None:
        self._changes = self._policies.changes
        self._by_user.clear()
        # Bindings change more often, and an aggregated role can have hundreds of sources.
        if self._role_changes != self._policies.role_changes:
            self._role_changes = self._policies.role_changes
            self._by_role.clear()
            self._merge_rules.cache_clear()

    def _bound_roles(self, user: User, namespace: str) -> tuple[RuleSet, ...]:
        roles = dict.fromkeys(
            self.rules_of_role(binding.role, binding.namespace)
            for subject in _subjects_of(user)
            for binding in self._policies.bindings_of(subject, namespace)
        )
        return tuple(filter(None, roles))

    def _collect_role_rules(self, role: CachedRole) -> Iterator[Rule]:
        """Return a role's rules. Aggregated roles can select each other, so each is read once."""
        seen, pending = {role.name}, [role]
        while pending:
            current = pending.pop()
            if current.selectors is None:
                yield from current.rules
                continue
            selected = map(self._policies.select_cluster_roles, current.selectors)
            for candidate in chain.from_iterable(selected):
                if candidate.name not in seen:
                    seen.add(candidate.name)
                    pending.append(candidate)


def _merge_rules(implicit: tuple[Rule, ...], roles: tuple[RuleSet, ...]) -> RuleSet:
    return RuleSet(chain(implicit, *(role.rules for role in roles)))


def _subjects_of(user: User) -> list[str]:
    return [f"user {user.name}", *(f"group {group}" for group in user.groups)]


def _implicit_rules(user: User) -> tuple[Rule, ...]:
    """Return the rules that need no binding: a job executor may process its own runs."""
    name = user.name.removeprefix(EXECUTOR_PREFIX)
    if EXECUTORS not in user.groups or name in ("", user.name):
        return ()
    return (Rule((WORK.verb,), (WORK.group,), (WORK.resource,), (name,)),)


def executor_of(action: Attributes) -> str:
    """Return the name of the job executor whose work an action requests, else ""."""
    return action.name if action.permission == WORK and not action.path else ""


def denial(resolver: RuleResolver, user: User, action: Attributes) -> Denied:
    """Return the error for a denied action, with a role that allows it and how to grant it."""
    role = _least_privileged_role(resolver, action)
    if UNAUTHENTICATED in user.groups:
        every_user = resolver.rules_of_role(RoleRef("ClusterRole", _BASIC_USER))
        is_for_all = every_user is not None and every_user.allows(action)
        denied = f"{action}: log in as a user with the role {role}"
        if is_for_all:
            denied = "use this server: log in"
        return Denied(
            f"clients without credentials may not {denied}",
            role=role,
            hint="`decube login` stores a token",
        )
    if executor := executor_of(action):
        command = shlex.join(["decube", "access", "tokens", "create", "--executor", executor])
        return Denied(
            f"{display_name(user)} may not do the work of executor {executor}: "
            "it needs its own token",
            user=user.name,
            hint=f"an administrator gets its command with `{command}`",
        )
    hint = _advise(resolver, user, action, role)
    if not action.path and (namespaces := resolver.namespaces_that_allow(user, action)):
        resource = action.permission.resource
        # The id of a run determines its namespace.
        is_namespaced = resource in _NAMESPACED or (resource == "runs" and not action.name)
        choice = f": use `--namespace {namespaces[0]}`, or" if is_namespaced else ", but"
        if resource.startswith("runs") and action.name and not action.namespace:
            choice = ", where there is no such run; for all runs,"
        hint = (
            f"{display_name(user)} has such a role only in {', '.join(namespaces)}{choice} {hint}"
        )
    return Denied(
        f"{display_name(user)} may not {action}: the role {role} allows it",
        user=user.name,
        role=role,
        hint=hint,
    )


def _advise(resolver: RuleResolver, user: User, action: Attributes, role: str) -> str:
    """Return the next step after a denial. It is no grant that would give away the cluster."""
    if action.permission == _CREATE_TOKENS:
        return (
            "an administrator creates tokens for you; `decube access tokens create --signed` "
            "makes a short-lived one yourself"
        )
    if not action.namespace and not action.path and resolver.home_namespaces(user):
        own = "; `decube doctor` examines your namespaces" * (action.permission == _GET_NODE_INFO)
        return f"an administrator can do this for the whole cluster{own}"
    where = ["--namespace", action.namespace] if action.namespace else []
    command = shlex.join(["decube", "access", "grant", role, "--user", user.name, *where])
    return f"an administrator can grant it with `{command}`"


def display_name(user: User) -> str:
    """Return a user's name for a message, escaped because an issuer can put anything in it."""
    return user.name if user.name.isprintable() else ascii(user.name)


def _least_privileged_role(resolver: RuleResolver, action: Attributes) -> str:
    """Return the built-in role with the fewest rules that allows an action."""
    for name in _ROLES_WEAKEST_FIRST:
        rules = resolver.rules_of_role(RoleRef("ClusterRole", name))
        if rules is not None and rules.allows(action):
            return name
    return _ROLES_WEAKEST_FIRST[-1]
