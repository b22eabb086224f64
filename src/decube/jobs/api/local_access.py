"""Restricts jobs to the server's owner while access control is off.

The owner proves identity with a token file that only they can read; `client.local_token` describes
how commands and executors find it. Without this, every local user could run commands as an
executor's user. A server that other machines or web pages can reach rejects all jobs, unless
`jobs.insecure` is set. While access control is on, it has already authorized the request.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.access.permissions import Attributes, Permission
from decube.access.users import OWNER, User
from decube.client.local_token import ensure_token
from decube.config.listeners import configured_addresses
from decube.jobs.namespaces import namespace_of, short_name
from decube.kit.errors import Denied, Unauthenticated
from decube.model.reserved_keys import OwnerToken
from decube.serving.rest.access import set_user, user_of
from decube.serving.rest.headers import headers_of
from decube.serving.rest.transport.connection import is_owner

if TYPE_CHECKING:
    from pathlib import Path

    from decube.access.guard import Guard
    from decube.config.settings import Settings
    from decube.serving.part import Caller
    from decube.serving.rest.asgi import Scope

_HINT_FOR_OTHERS: Final = (
    "run this as the owner of the server, or let other users in with `decube access init`"
)
_HINT_FOR_OWNER: Final = (
    "commands of the owner find that token themselves: leave out --token-file, DECUBE_TOKEN or "
    "ACCESS_TOKEN. `decube access init` lets other users in with their tokens"
)


class LocalAccess:
    """Authenticates requests about jobs, whether access control is on or off.

    `api.rest.authentication` calls `user_of` before every REST handler, including reads; gRPC
    handlers begin with `caller_of`. The result is the user for `may_run`, for the run and for the
    audit log.
    """

    def __init__(self, guard: Guard, settings: Settings, data_directory: Path) -> None:
        """Read the owner's token file, or create it. Raises `OSError`."""
        self._guard = guard
        self._exposure = "" if settings.jobs.insecure else exposure_of(settings)
        self._owner = OwnerToken(*ensure_token(data_directory))

    def user_of(self, scope: Scope) -> User:
        """Return the user of a REST request. Raises `Unauthenticated` and `Denied`."""
        if self._guard.is_on:
            return user_of(scope)
        if is_owner(scope):
            self._deny_if_server_exposed()
        else:
            self.check_token(headers_of(scope).get(b"authorization", b"").decode("latin-1"))
        set_user(scope, OWNER)
        return OWNER

    def caller_of(self, caller: Caller) -> User:
        """Return the user of a gRPC call. Raises `Unauthenticated` and `Denied`."""
        if not self._guard.is_on:
            self.check_token(caller.authorization)
            caller.user = OWNER
        return caller.user

    def admits(self, user: User) -> bool:
        """Return whether a user that another route has identified would pass `user_of`."""
        return self._guard.is_on or (user == OWNER and not self._exposure)

    def authorize_runs(self, user: User, job: str) -> None:
        """Check that a user may run a job, for what acts on their behalf. Raises `Denied`."""
        self.authorize(user, Permission("create", "runs"), job)

    def authorize(self, user: User, permission: Permission, name: str) -> None:
        """Check a permission of a user for a qualified name, outside of a request."""
        if self._guard.is_on:
            action = Attributes(permission, namespace_of(name), short_name(name))
            self._guard.check(user, action)
        else:
            self._deny_if_server_exposed()

    def check_token(self, authorization: str) -> None:
        """Verify the server owner's token (`Bearer` is optional) if access control is off.

        Raises `Unauthenticated` and `Denied`.
        """
        if self._guard.is_on:
            return
        self._deny_if_server_exposed()
        if not self._owner.is_in(authorization):
            raise Unauthenticated(
                "without access control, jobs are only for the owner of the server: send the token "
                f"in {self._owner.file}",
                reason="local_token",
                hint=_HINT_FOR_OWNER if authorization else _HINT_FOR_OTHERS,
            )

    def _deny_if_server_exposed(self) -> None:
        if self._exposure:
            raise Denied(
                f"this server accepts no jobs without access control, because {self._exposure}: "
                "run `decube access init`",
                reason="exposed",
                hint="that lets only known users in; on a protected network, jobs.insecure: true "
                "accepts jobs without",
            )


def exposure_of(settings: Settings) -> str:
    """Describe how the server is reachable from beyond this machine, or return ""."""
    for key, address in configured_addresses(settings).values():
        if not address.is_loopback:
            return f"other machines reach it ({key} is {address})"
    rest = settings.api.rest
    if rest.enabled and rest.cors_origins:
        return f"web pages may call it (api.rest.cors_origins is {', '.join(rest.cors_origins)})"
    return ""
