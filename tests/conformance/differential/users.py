"""Random requests of several users, who also change users and roles, lock and campaign.

Passwords and roles are few, so that tokens often become invalid and requests are often rejected.
Only root opens watchers: a real etcd does not end a watcher whose permission is revoked.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from tests.conformance.differential.requests import Step
from tests.conformance.differential.turns import TurnRequests

from decube.pb.etcd import auth_pb2
from decube.pb.etcd import rpc_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Iterator

    from google.protobuf.message import Message

ROOT = "root"
USERS = ("alice", "bob", "cert")
ROLES = ("reader", "writer", "root")
PASSWORDS = ("one", "two")
SENDERS = (ROOT, ROOT, "alice", "alice", "bob", "bob", "cert", "")
"""`cert` has no password, so it never gets a token."""

# One range for each key, because etcd lists equal keys in any order above 12 permissions. Two are
# invalid.
RANGES = (
    (b"\0", b"a"),
    (b"a", b""),
    (b"ab", b"b"),
    (b"b", b"c"),
    (b"c", b"\0"),
    (b"d", b""),
    (b"z", b"a"),
    (b"", b""),
)

WATCH = "Watch.Watch"

FIRST = (
    Step("Auth.AuthEnable", pb.AuthEnableRequest()),
    Step("Auth.UserAdd", pb.AuthUserAddRequest(name=ROOT, password=PASSWORDS[0])),
    Step("Auth.AuthEnable", pb.AuthEnableRequest()),
    Step("Auth.UserGrantRole", pb.AuthUserGrantRoleRequest(user=ROOT, role="root")),
    Step("Auth.RoleAdd", pb.AuthRoleAddRequest(name="reader")),
    Step("Auth.RoleAdd", pb.AuthRoleAddRequest(name="writer")),
    Step("Auth.UserAdd", pb.AuthUserAddRequest(name="alice", password=PASSWORDS[0])),
    Step("Auth.UserGrantRole", pb.AuthUserGrantRoleRequest(user="alice", role="writer")),
    Step("Auth.AuthStatus", pb.AuthStatusRequest()),
    Step("Auth.AuthEnable", pb.AuthEnableRequest()),
    Step("Auth.Authenticate", pb.AuthenticateRequest(name=ROOT, password=PASSWORDS[0])),
)


class UserRequests(TurnRequests):
    """Requests for keys, leases, locks and elections, and changes of users and roles."""

    def steps(self, count: int) -> Iterator[Step]:
        """Create the steps, beginning with those that enable authentication."""
        yield from FIRST
        for _ in range(count - len(FIRST)):
            kind = self._random.random()
            if kind < 0.01:
                yield Step(WATCH, self.watch(), ROOT)
            elif kind < 0.05:
                yield Step("Auth.Authenticate", self._authenticate())
            elif kind < 0.30:
                yield self._about_users()
            else:
                step = self.turn() if kind < 0.40 else self.step()
                _straighten(step.request)
                yield step._replace(user=self._random.choice(SENDERS))

    def _authenticate(self) -> pb.AuthenticateRequest:
        """Root has the password that `_password` never changes."""
        name = self._random.choice((ROOT, *USERS, "absent"))
        password = PASSWORDS[0] if name == ROOT else self._random.choice(PASSWORDS)
        return pb.AuthenticateRequest(name=name, password=password)

    def _about_users(self) -> Step:
        kinds = (
            (1, "AuthEnable", pb.AuthEnableRequest),
            (0.3, "AuthDisable", pb.AuthDisableRequest),
            (2, "AuthStatus", pb.AuthStatusRequest),
            (2, "UserAdd", self._add_user),
            (2, "UserGet", lambda: pb.AuthUserGetRequest(name=self._user())),
            (1, "UserList", pb.AuthUserListRequest),
            (1, "UserDelete", lambda: pb.AuthUserDeleteRequest(name=self._user())),
            (1, "UserChangePassword", self._password),
            (4, "UserGrantRole", self._grant_role),
            (2, "UserRevokeRole", self._revoke_role),
            (2, "RoleAdd", lambda: pb.AuthRoleAddRequest(name=self._role())),
            (2, "RoleGet", lambda: pb.AuthRoleGetRequest(role=self._role())),
            (1, "RoleList", pb.AuthRoleListRequest),
            (0.5, "RoleDelete", lambda: pb.AuthRoleDeleteRequest(role=self._role())),
            (8, "RoleGrantPermission", self._grant_permission),
            (2, "RoleRevokePermission", self._revoke_permission),
        )
        weights = [weight for weight, *_ in kinds]
        ((_, method, make),) = self._random.choices(kinds, weights)
        sender = ROOT if self._chance(0.8) else self._random.choice(SENDERS)
        request: Message = make()
        return Step(f"Auth.{method}", request, sender)

    def _user(self) -> str:
        return self._random.choice((*USERS, ROOT, "absent", "")) if self._chance(0.2) else "alice"

    def _role(self) -> str:
        return self._random.choice((*ROLES, "absent", ""))

    def _add_user(self) -> pb.AuthUserAddRequest:
        name = self._random.choice((*USERS, ROOT, ""))
        options = auth_pb2.UserAddOptions(no_password=name == "cert")
        password = self._random.choice(PASSWORDS)
        return pb.AuthUserAddRequest(name=name, password=password, options=options)

    def _password(self) -> pb.AuthUserChangePasswordRequest:
        name = self._random.choice((*USERS, "absent"))
        return pb.AuthUserChangePasswordRequest(name=name, password=self._random.choice(PASSWORDS))

    def _grant_role(self) -> pb.AuthUserGrantRoleRequest:
        user = self._random.choice((*USERS, ROOT, "absent"))
        # A user with the role root may do everything, which hides differences.
        role = self._role() if self._chance(0.2) else self._random.choice(ROLES[:2])
        return pb.AuthUserGrantRoleRequest(user=user, role=role)

    def _revoke_role(self) -> pb.AuthUserRevokeRoleRequest:
        user = self._random.choice((*USERS, ROOT, "absent"))
        return pb.AuthUserRevokeRoleRequest(name=user, role=self._role())

    def _grant_permission(self) -> pb.AuthRoleGrantPermissionRequest:
        key, end = self._random.choice(RANGES)
        permission = auth_pb2.Permission(
            permType=self._random.choice((0, 1, 2)),  # type: ignore[arg-type]
            key=key,
            range_end=end,
        )
        given = permission if self._chance(0.97) else None
        return pb.AuthRoleGrantPermissionRequest(name=self._role(), perm=given)

    def _revoke_permission(self) -> pb.AuthRoleRevokePermissionRequest:
        key, end = self._random.choice(RANGES)
        return pb.AuthRoleRevokePermissionRequest(role=self._role(), key=key, range_end=end)


def _straighten(message: Any) -> None:  # noqa: ANN401 - any message
    """Remove ends before the key. Whether etcd permits such a range depends on the tree's shape."""
    for field, value in message.ListFields():
        if field.name == "range_end" and value != b"\0" and value <= message.key:
            message.ClearField("range_end")
        elif field.message_type is not None:
            for inner in value if field.is_repeated else [value]:
                _straighten(inner)
