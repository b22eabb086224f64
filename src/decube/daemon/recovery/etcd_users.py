"""Narrows the restored users and roles of the etcd port to what later data allows too. Pure.

A password that was changed since is removed, and not replaced: the later one may be an attacker's.
Only `root` keeps that of the snapshot, because nobody else could set the others.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.store.embedded.users import EtcdPermission, EtcdUser, EtcdUsers

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.model.recovery import Outcome, RecoveryPlan

_ROOT: Final = "root"
_NO_END: Final = b"\0"


def narrow_etcd_users(restored: EtcdUsers, later: EtcdUsers, plan: RecoveryPlan) -> EtcdUsers:
    """Return the users and roles that stay, and report what they lose."""
    narrowed = EtcdUsers(restored.is_enabled, restored.revision)
    for name, permissions in restored.roles.items():
        if name not in later.roles and name != _ROOT:
            plan.report("etcd-role", name, "revoked", "was deleted since")
            continue
        narrowed.roles[name] = _intersect_permissions(permissions, later.roles.get(name, []))
        if narrowed.roles[name] != permissions:
            plan.report("etcd-role", name, "revoked", "has lost permissions since")
    for name, user in restored.users.items():
        if name == _ROOT:
            narrowed.users[name] = user
        elif name in later.users:
            narrowed.users[name] = _narrow_user(user, later.users[name], plan)
        else:
            plan.report("etcd-user", name, "revoked", "was deleted since")
    if later.is_enabled and not restored.is_enabled:
        narrowed.is_enabled = _ROOT in narrowed.users and _ROOT in narrowed.users[_ROOT].roles
        text = "stays on" if narrowed.is_enabled else "is off: the snapshot has no user root"
        outcome: Outcome = "revoked" if narrowed.is_enabled else "valid"
        plan.report("etcd", "authentication", outcome, f"was turned on since, and {text}")
    if narrowed != restored:
        narrowed.revision = max(restored.revision, later.revision) + 1
    return narrowed


def _narrow_user(user: EtcdUser, later: EtcdUser, plan: RecoveryPlan) -> EtcdUser:
    roles = [role for role in user.roles if role in later.roles]
    if roles != user.roles:
        plan.report("etcd-user", user.name, "revoked", "has lost roles since")
    if user.password and user.password != later.password:
        message = f"its password was changed since: `etcdctl user passwd {user.name}` sets one"
        plan.report("etcd-user", user.name, "revoked", message)
        return user._replace(password=b"", roles=roles)
    return user._replace(roles=roles)


def _intersect_permissions(
    restored: list[EtcdPermission], later: list[EtcdPermission]
) -> list[EtcdPermission]:
    common: list[EtcdPermission] = []
    for permission in restored:
        parts = dict.fromkeys(_overlaps(permission, later))
        common += [permission] if permission in parts else parts
    return sorted(dict.fromkeys(common), key=lambda permission: permission.key)


def _overlaps(own: EtcdPermission, others: list[EtcdPermission]) -> Iterable[EtcdPermission]:
    for other in others:
        if {own.access, other.access} == {"read", "write"}:
            continue
        access = other.access if own.access == "readwrite" else own.access
        key = max(own.key, other.key)
        ends = [item.end or item.key + b"\0" for item in (own, other) if item.end != _NO_END]
        if not ends or key < min(ends):
            is_single = not own.end or not other.end
            yield EtcdPermission(access, key, b"" if is_single else min(ends, default=_NO_END))
