"""Who may write roles and bindings: users can only grant what they may do themselves.

As in Kubernetes, two verbs lift this: `escalate` on a role allows any rules in it, and `bind` on a
role allows bindings to it. An aggregated ClusterRole can collect any rules, so only users that may
do everything can write one.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.access.authorization.coverage import missing_actions
from decube.access.authorization.refusal import name_of
from decube.access.authorization.rules import EVERYTHING, Rule, RuleSet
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

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.access.authorization.evaluator import Evaluator
    from decube.access.users import User

NAMED_MAX: Final = 3
"""Missing actions that a message names."""


def check_write(
    evaluator: Evaluator,
    user: User,
    item: AnyRole | AnyBinding,
    before: AnyRole | AnyBinding | None,
) -> None:
    """Raise `Denied` if a user may not write a role or binding, `before` which is the stored one.

    Also raises `NotFound` for a binding to a missing role, and `Invalid` for a changed `roleRef`.
    """
    own = RuleSet(EVERYTHING)
    if ADMINISTRATORS not in user.groups:
        own = evaluator.rules_of(user, item.metadata.namespace)
    if isinstance(item, Role | ClusterRole):
        _check_role(own, user, item, before)
    else:
        _check_binding(evaluator, own, user, item, before)


def _check_role(own: RuleSet, user: User, role: AnyRole, before: object) -> None:
    resource = "roles" if isinstance(role, Role) else "clusterroles"
    if own.allows(_on_role("escalate", resource, role.metadata.name)):
        return
    title = f"write {resource[:-1]} {role.metadata.name}"
    _check_covered(own, role.rules or (), user, title)
    if _is_aggregated(role) or _is_aggregated(before):
        _check_covered(own, EVERYTHING, user, f"{title}, which collects the rules of others")


def _check_binding(
    evaluator: Evaluator, own: RuleSet, user: User, binding: AnyBinding, before: object
) -> None:
    ref, namespace = binding.role_ref, binding.metadata.namespace
    if not isinstance(before, AnyBinding | None) or (before and before.role_ref != ref):
        raise Invalid(
            "roleRef cannot be changed: delete the binding and create a new one", field="roleRef"
        )
    resource = "roles" if ref.kind == "Role" else "clusterroles"
    if own.allows(_on_role("bind", resource, ref.name)):
        return
    granted = evaluator.rules_of_role(ref, namespace)
    if granted is None:
        raise NotFound(f"{resource[:-1]} {ref.name} not found")
    where = "everywhere" if isinstance(binding, ClusterRoleBinding) else f"in {namespace}"
    _check_covered(own, granted.rules, user, f"grant {resource[:-1]} {ref.name} {where}")


def _check_covered(own: RuleSet, rules: Iterable[Rule], user: User, action: str) -> None:
    missing = [str(action) for action in missing_actions(own, rules)]
    if missing:
        more = f" and {len(missing) - NAMED_MAX} more" if len(missing) > NAMED_MAX else ""
        raise Denied(
            f"{name_of(user)} may not {action}, because it allows more than the user may do: "
            f"{', '.join(missing[:NAMED_MAX])}{more}"
        )


def _on_role(verb: str, resource: str, name: str) -> Attributes:
    permission = Permission(verb, resource, GROUP)  # type: ignore[arg-type]
    return Attributes(permission, name=name)


def _is_aggregated(role: object) -> bool:
    return isinstance(role, ClusterRole) and role.aggregation_rule is not None
