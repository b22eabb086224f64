"""What handlers of the routes below `/decube/v1/` use. `routing` declares these like all routes.

The API server serves them (`apiserver/routes`): on the Kubernetes port, and below `/kubernetes` on
the REST port and the owner's socket. It always knows its users, and its errors are `Status`
objects. As in Kubernetes, it ignores unknown query parameters and the type of a JSON body.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final, Protocol

from decube.serving.rest.parameters import Path

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    import msgspec

    from decube.access.permissions import Permission
    from decube.access.users import User
    from decube.serving.open_streams import Permit

EVERY_NAMESPACE: Final = "_"
_LABEL: Final = "[-a-z0-9]{1,63}"

Namespace = Annotated[str, Path(pattern=_LABEL, example="default")]
NamespaceOrAll = Annotated[
    str, Path("`_` means all.", pattern=f"{_LABEL}|{EVERY_NAMESPACE}", example="default")
]
"""The handler gets "" for all namespaces."""


class RouteCaller(Protocol):
    """The client of a request, which a handler gets as its argument `caller`."""

    @property
    def user(self) -> User:
        """The user, after any impersonation."""
        ...

    def require(self, permission: Permission, namespace: str = "", name: str = "") -> None:
        """Require a permission beside the declared one. Raises `StatusError`."""
        ...

    def is_allowed(self, permission: Permission, namespace: str = "", name: str = "") -> bool:
        """Return whether the user has a permission."""
        ...

    def set_subject(self, name: str) -> None:
        """Name the object for the audit log if the path does not, as when creating one."""
        ...

    def set_details(self, details: str) -> None:
        """Tell the audit log what a request does, where its verb and object do not."""
        ...

    def set_user(self, user: User, permit: Permit) -> None:
        """Set whom the route's own credential identifies, and its check during a stream."""
        ...

    def header(self, name: bytes) -> str:
        """Return the value of a header, or ""."""
        ...

    async def read_body[T: msgspec.Struct](self, body_type: type[T]) -> T:
        """Read the body that the route declares as `deferred_body`. Raises `StatusError`."""
        ...

    def body_chunks(self) -> AsyncIterator[bytes]:
        """Yield a binary body as it arrives. Raises `StatusError` if it is cut off."""
        ...
