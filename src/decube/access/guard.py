"""What the servers of the APIs ask for each request.

`is_on` is false until an administrator turns access control on. Until then, only `guarded_mode`
refuses requests.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from decube.access.audit.log import AuditLog
    from decube.access.permissions import Attributes
    from decube.access.users import User

ABSENT: Final = "it did not exist"
"""The reason in the audit log of a deletion that changed nothing."""


class Presented(NamedTuple):
    """What a request brought.

    `authorization` is the header or metadata of that name, "" without it. `certificate` is the
    client's leaf in DER, which the listener has verified. `address` has no port.
    """

    authorization: str
    certificate: bytes | None
    address: str

    def __repr__(self) -> str:
        return f"Presented(address={self.address!r})"


class Guard(Protocol):
    """Identifies users and decides about their requests."""

    @property
    def is_on(self) -> bool:
        """Whether access control is on."""
        ...

    @property
    def audit(self) -> AuditLog | None:
        """The audit log, None if there is none."""
        ...

    def authenticate(self, presented: Presented) -> User | Awaitable[User]:
        """Return who sends a request, see `Authenticator.authenticate`."""
        ...

    def check(self, user: User, wanted: Attributes) -> None:
        """Raise `Denied`, or `Unauthenticated` for a user who did not log in."""
        ...


class Open:
    """No access control: everybody may do everything."""

    is_on = False
    audit = None

    def authenticate(self, presented: Presented) -> User:
        """Return nobody in particular."""
        raise NotImplementedError

    def check(self, user: User, wanted: Attributes) -> None:
        """Allow everything."""
