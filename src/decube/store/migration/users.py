"""Copies etcd's users, roles and permissions before the cutover.

etcd reveals no passwords, so the operator provides them, and a source with authentication confirms
them. It is enabled at the target during the switch if it is enabled at the source.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.errors import DecubeError, Invalid, Unauthenticated, Unavailable, Unimplemented
from decube.pb.etcd import rpc_pb2 as rpc
from decube.pb.etcd.auth_pb2 import UserAddOptions
from decube.store.remote import methods
from decube.store.remote.errors import AuthDisabled

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.store.remote import RemoteStore

# etcd gives this role all permissions, and reports one that cannot be granted.
_ROOT: Final = "root"


class Users(msgspec.Struct, frozen=True):
    """The users of a store with their roles, and the roles with their permissions."""

    is_enabled: bool = False
    users: dict[str, list[str]] = msgspec.field(default_factory=dict)
    roles: dict[str, rpc.AuthRoleGetResponse] = msgspec.field(default_factory=dict)


async def read_users(store: RemoteStore) -> Users:
    """Read all users and roles. A store without the service has none."""
    try:
        listed = await store.send(methods.USER_LIST, rpc.AuthUserListRequest())
    except Unimplemented:
        return Users()
    roles = await store.send(methods.ROLE_LIST, rpc.AuthRoleListRequest())
    users = {
        name: await store.send(methods.USER_GET, rpc.AuthUserGetRequest(name=name))
        for name in listed.users
    }
    return Users(
        await _is_auth_enabled(store),
        {name: list(user.roles) for name, user in users.items()},
        {
            name: await store.send(methods.ROLE_GET, rpc.AuthRoleGetRequest(role=name))
            for name in roles.roles
        },
    )


async def _is_auth_enabled(store: RemoteStore) -> bool:
    try:
        status = await store.send(methods.AUTH_STATUS, rpc.AuthStatusRequest())
    except Unimplemented:
        # etcd 3.4: only a request for a token shows it.
        request = rpc.AuthenticateRequest(name="-")
        try:
            await store.send(methods.AUTHENTICATE, request)
        except AuthDisabled:
            return False
        except DecubeError:
            return True
        return True
    return status.enabled


async def read_users_to_migrate(store: RemoteStore, passwords: Mapping[str, str] | None) -> Users:
    """Read the users to migrate, none without `passwords`. `Invalid`: a password is wrong."""
    if passwords is None:
        return Users()
    users = await read_users(store)
    if missing := sorted(users.users.keys() - passwords.keys()):
        raise Invalid(
            f"etcd does not reveal the passwords of its users: {', '.join(missing)}",
            field="passwords",
            hint="write USER:PASSWORD lines to a file for --passwords; without a PASSWORD, the user"
            " needs a certificate. --without-users leaves all users and roles out",
        )
    if users.is_enabled:
        for name in users.users:
            await _check_password(store, name, passwords[name])
    return users


async def check_target_supports_users(users: Users, target: RemoteStore) -> None:
    """Raise `Invalid` if there are users to move, and the target cannot have any."""
    if not (users.users or users.roles):
        return
    try:
        await target.send(methods.USER_LIST, rpc.AuthUserListRequest())
    except Unimplemented as error:
        raise Invalid(
            f"the target cannot have users and roles: {error.message}",
            field="to",
            hint="--without-users leaves them out",
        ) from error


async def _check_password(store: RemoteStore, name: str, password: str) -> None:
    if not password:
        return
    request = rpc.AuthenticateRequest(name=name, password=password)
    try:
        await store.send(methods.AUTHENTICATE, request)
    except DecubeError as error:
        # The store reports a rejected user as an outage.
        cause = error.__cause__ if isinstance(error, Unavailable) else error
        if not isinstance(cause, (Invalid, Unauthenticated)):
            raise
        raise Invalid(
            f"the source does not accept the password of {name}: {cause.message}",
            field="passwords",
        ) from error


async def copy_users(users: Users, target: RemoteStore, passwords: Mapping[str, str]) -> None:
    """Give the target these users and roles, and remove its other ones.

    While authentication is enabled there, users with the role `root` stay as they are: this
    migration uses one of them.
    """
    present = await read_users(target)
    kept = {
        name: roles
        for name, roles in present.users.items()
        if present.is_enabled and _ROOT in roles
    }
    # Nothing shows whether a password has changed.
    for name in present.users.keys() - kept.keys():
        await target.send(methods.USER_DELETE, rpc.AuthUserDeleteRequest(name=name))
    for name in present.roles.keys() - users.roles.keys() - {_ROOT}:
        await target.send(methods.ROLE_DELETE, rpc.AuthRoleDeleteRequest(role=name))
    for name, role in users.roles.items():
        await _copy_role(role, present.roles.get(name), name, target)
    for name in users.users.keys() - kept.keys():
        password = passwords[name]
        options = UserAddOptions(no_password=not password)
        user = rpc.AuthUserAddRequest(name=name, password=password, options=options)
        await target.send(methods.USER_ADD, user)
    for name, roles in users.users.items():
        for role_name in set(roles).difference(kept.get(name, ())):
            join = rpc.AuthUserGrantRoleRequest(user=name, role=role_name)
            await target.send(methods.USER_GRANT_ROLE, join)


async def copy_missing_roles(users: Users, target: RemoteStore) -> None:
    """Add roles to the target. A source without users must not remove or change the target's."""
    present = await read_users(target)
    for name in users.roles.keys() - present.roles.keys():
        await _copy_role(users.roles[name], None, name, target)


async def _copy_role(
    desired: rpc.AuthRoleGetResponse,
    current: rpc.AuthRoleGetResponse | None,
    role: str,
    target: RemoteStore,
) -> None:
    if current is None:
        await target.send(methods.ROLE_ADD, rpc.AuthRoleAddRequest(name=role))
    if role == _ROOT:
        return
    ranges = {(permission.key, permission.range_end) for permission in desired.perm}
    for permission in current.perm if current else ():
        if (permission.key, permission.range_end) not in ranges:
            revoke = rpc.AuthRoleRevokePermissionRequest(
                role=role, key=permission.key, range_end=permission.range_end
            )
            await target.send(methods.ROLE_REVOKE_PERMISSION, revoke)
    for permission in desired.perm:
        grant = rpc.AuthRoleGrantPermissionRequest(name=role, perm=permission)
        await target.send(methods.ROLE_GRANT_PERMISSION, grant)


async def enable_authentication(target: RemoteStore) -> None:
    """Enable authentication. It may be enabled already."""
    await target.send(methods.AUTH_ENABLE, rpc.AuthEnableRequest())
