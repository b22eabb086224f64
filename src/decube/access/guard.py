"""The interface through which the API servers authenticate and authorize each request.

`is_on` is false until an administrator turns access control on. Until then, only `guarded_mode`
rejects requests.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from decube.access.audit.log import AuditLog
    from decube.access.permissions import Attributes, Permission
    from decube.access.users import User

ABSENT: Final = "it did not exist"
"""The reason in the audit log of a deletion that changed nothing."""


class RequestCredentials(NamedTuple):
    """The credentials and source address of a request.

    `authorization` is the header or metadata of that name, "" without it. `certificate` is the
    client's leaf in DER, which the listener has verified. `address` has no port.
    """

    authorization: str
    certificate: bytes | None
    address: str

    def __repr__(self) -> str:
        return f"RequestCredentials(address={self.address!r})"


class Guard(Protocol):
    """Authenticates users and authorizes their requests."""

    @property
    def is_on(self) -> bool:
        """Whether access control is on."""
        ...

    @property
    def audit(self) -> AuditLog | None:
        """The audit log, None if there is none."""
        ...

    def authenticate(self, credentials: RequestCredentials) -> User | Awaitable[User]:
        """Return the user of a request; see `Authenticator.authenticate`."""
        ...

    def check(self, user: User, action: Attributes) -> None:
        """Raise `Denied`, or `Unauthenticated` for an anonymous user, unless authorized."""
        ...

    def allows_any_object(self, user: User, permission: Permission) -> bool:
        """Return whether `check` could pass with some namespace and name."""
        ...


class OpenGuard:
    """A `Guard` without access control, which allows everything."""

    is_on = False
    audit = None

    def authenticate(self, credentials: RequestCredentials) -> User:
        """Never called, because requests are not authenticated while access control is off."""
        raise NotImplementedError

    def check(self, user: User, action: Attributes) -> None:
        """Allow every request, because access control is off."""

    def allows_any_object(self, user: User, permission: Permission) -> bool:  # noqa: ARG002
        """Return True, because access control is off."""
        return True
