"""A request as it arrived."""

from __future__ import annotations

from contextlib import ExitStack
from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.apiserver.request import query_of
from decube.parts.orchestrator.model.errors import StatusError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.access.users import User
    from decube.parts.orchestrator.apiserver.request import Target
    from decube.parts.orchestrator.registry.options import WriteOptions

    Receive = Callable[[], Awaitable[dict[str, Any]]]

_BODY_BYTES_MAX: Final = 3 * 1024 * 1024


class Incoming:
    """A request. `body` reads the rest of it."""

    def __init__(self, scope: dict[str, Any], receive: Receive) -> None:
        self.scope = scope
        self.method: str = scope["method"]
        self.path = scope["raw_path"].decode("latin-1").partition("?")[0]
        self.query = query_of(scope["query_string"])
        self.user: User | None = None
        """The user whose permissions apply, once that is known."""
        self.impersonator: User | None = None
        """The authenticated user, if it impersonates `user`."""
        self.object_name = ""
        """The name of the object for the audit log, if the path lacks it."""
        self.target: Target | None = None
        """What the request is about, once its user is known."""
        self.write_options: WriteOptions | None = None
        self.content = b""
        """The body of a write, once it was read."""
        # The last one of each name.
        self._fields = dict(scope["headers"])
        self._at_end: ExitStack | None = None
        self._receive = receive

    @property
    def at_end(self) -> ExitStack:
        """What ends when the answer has been sent. Most requests have nothing."""
        if self._at_end is None:
            self._at_end = ExitStack()
        return self._at_end

    def end(self) -> None:
        """End what `at_end` has."""
        if self._at_end is not None:
            self._at_end.close()

    @property
    def address(self) -> str:
        """The address at which the client reached the server."""
        host, port = self.scope["server"]
        return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"

    def header(self, name: bytes) -> str:
        """Return the value of a header field, "" without it."""
        if len(self._fields) < len(self.scope["headers"]):
            return ", ".join(self.headers(name))
        value: bytes = self._fields.get(name, b"")
        return value.decode("latin-1")

    def has_any(self, names: frozenset[bytes]) -> bool:
        """Return whether the request has one of these header fields."""
        return not names.isdisjoint(self._fields)

    def headers(self, name: bytes) -> list[str]:
        """Return all values of a header field."""
        return [value.decode("latin-1") for field, value in self.scope["headers"] if field == name]

    @property
    def user_name(self) -> str:
        """The name of the user, "" before it is known."""
        return self.user.name if self.user is not None else ""

    async def body(self) -> bytes:
        """Return the body. Raises `StatusError`."""
        content = bytearray()
        while True:
            message = await self._receive()
            content += message.get("body", b"")
            if len(content) > _BODY_BYTES_MAX:
                text = f"the body has more than {_BODY_BYTES_MAX} bytes"
                raise StatusError("RequestEntityTooLarge", text)
            if not message.get("more_body"):
                return bytes(content)
