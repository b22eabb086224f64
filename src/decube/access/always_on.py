"""The guard of an API that identifies its users also while access control is off."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Awaitable, Sequence

    from decube.access.audit.log import AuditLog
    from decube.access.authorization.rules import Rule
    from decube.access.control import AccessControl
    from decube.access.guard import Presented
    from decube.access.permissions import Attributes
    from decube.access.users import User


class AlwaysOn:
    """A `Guard` with the tokens and roles of a server's access control."""

    is_on: Final = True

    def __init__(self, access: AccessControl) -> None:
        """Make the server keep tokens and roles. Raises `Invalid` for wrong settings."""
        access.keep()
        self._access = access

    @property
    def audit(self) -> AuditLog | None:
        """The audit log, None if there is none."""
        return self._access.audit

    @property
    def policy_version(self) -> int | None:
        """Changes whenever the result of `check` can change."""
        authorizer = self._access.authorizer
        return None if authorizer is None else authorizer.version

    async def wait_until_ready(self) -> None:
        """Return when the tokens and roles are known."""
        await self._access.wait_until_ready()

    def authenticate(self, presented: Presented) -> User | Awaitable[User]:
        """Return who sends a request, see `Authenticator.authenticate`."""
        return self._access.authenticate(presented)

    def check(self, user: User, wanted: Attributes) -> None:
        """Raise `Denied`, or `Unauthenticated` for a user who did not log in."""
        self._access.check_always(user, wanted)

    def rules_of(self, user: User, namespace: str) -> Sequence[Rule]:
        """Return what a user may do in a namespace."""
        return self._access.rules_of(user, namespace)
