"""ASGI extensions that give an application access to its connection and to the peer's identity.

The native server puts the peer's identity into the scope of each request, and `listener` adds the
exchange. With HTTP/2, a request's connection is its stream.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from decube.access.users import User
    from decube.serving.rest.asgi import Scope
    from decube.serving.rest.transport.exchange import Exchange

EXCHANGE: Final = "decube.exchange"
_UPGRADE: Final = "decube.upgrade"
_CERTIFICATE: Final = "decube.certificate"
_IS_OWNER: Final = "decube.owner"
_NO_EXTENSIONS: Final[Mapping[str, Any]] = {}


class ReceivedBytes(Protocol):
    """What a client sends on a hijacked connection. Reading pauses while nobody takes it."""

    async def get(self) -> bytes:
        """Return the next bytes, and b"" at their end."""
        ...

    def get_nowait(self) -> bytes:
        """Return the bytes that have arrived, if any. `abort_connection` discards them."""
        ...


def abort_connection(scope: Scope) -> None:
    """Close the connection within a response, so that the client sees it is incomplete.

    The application then waits for the disconnect event and returns.
    """
    exchange: Exchange = scope["extensions"][EXCHANGE]
    exchange.abort()


def admit(scope: Scope, user: User) -> None:
    """Count the connection in the budget of users; see `Exchange.admit`."""
    exchange: Exchange | None = scope.get("extensions", _NO_EXTENSIONS).get(EXCHANGE)
    if exchange is not None:
        exchange.admit(user)


def is_body_pending(scope: Scope) -> bool:
    """Return whether the client has yet to send a part of the body."""
    exchange: Exchange | None = scope.get("extensions", _NO_EXTENSIONS).get(EXCHANGE)
    return exchange is not None and exchange.is_body_pending


def stream_body(scope: Scope) -> None:
    """Let the body have any size, and take any time as long as more of it arrives."""
    exchange: Exchange | None = scope.get("extensions", _NO_EXTENSIONS).get(EXCHANGE)
    if exchange is not None:
        exchange.stream_body()


def hold_memory(scope: Scope, size: int) -> None:
    """Set how much a handler holds for a slow client, beside the request's head and body."""
    exchange: Exchange | None = scope.get("extensions", _NO_EXTENSIONS).get(EXCHANGE)
    if exchange is not None:
        exchange.hold(size)


def allow_pause(scope: Scope, seconds: int) -> None:
    """Let the client stop reading for this time beyond the timeout. Precedes the response."""
    exchange: Exchange | None = scope.get("extensions", _NO_EXTENSIONS).get(EXCHANGE)
    if exchange is not None:
        exchange.allow_pause(seconds)


def respond_in_one_write(
    scope: Scope, status: int, headers: Iterable[tuple[bytes, bytes]], body: bytes
) -> bool:
    """Send head and body with one call, if possible. `headers` include the length."""
    exchange: Exchange | None = scope.get("extensions", _NO_EXTENSIONS).get(EXCHANGE)
    if exchange is None or exchange.is_started:
        return False
    exchange.respond(status, headers, body)
    return True


def is_disconnected(scope: Scope) -> bool:
    """Return whether the client has disconnected, so that it gets no response."""
    exchange: Exchange | None = scope.get("extensions", _NO_EXTENSIONS).get(EXCHANGE)
    return exchange is not None and exchange.is_disconnected


def on_disconnect(scope: Scope, callback: Callable[[], object] | None) -> None:
    """Set the callback for the client's disconnect, or remove it with None."""
    exchange: Exchange | None = scope.get("extensions", _NO_EXTENSIONS).get(EXCHANGE)
    if exchange is not None:
        exchange.set_on_disconnect(callback)


def requested_upgrade(scope: Scope) -> str:
    """Return the request's `Upgrade` header, such as `websocket`, or "". The headers lack it."""
    protocol: str = scope.get("extensions", _NO_EXTENSIONS).get(_UPGRADE, "")
    return protocol


def take_over_connection(scope: Scope) -> ReceivedBytes:
    """Return what the client sends after a 101, whose body is sent without framing.

    The application ends with `abort_connection`. With HTTP/2, the client gets a 400 instead.
    """
    exchange: Exchange = scope["extensions"][EXCHANGE]
    return exchange


def address_of(scope: Scope) -> str:
    """Return the client's IP address, "" for the socket in the data directory."""
    client = scope["client"]
    return client[0] if client else ""


def certificate_of(scope: Scope) -> bytes | None:
    """Return the client's certificate in DER, which the handshake has verified."""
    certificate: bytes | None = scope.get("extensions", _NO_EXTENSIONS).get(_CERTIFICATE)
    return certificate


def is_owner(scope: Scope) -> bool:
    """Return whether the client used the Unix socket in the data directory."""
    return _IS_OWNER in scope.get("extensions", _NO_EXTENSIONS)


def peer_identity_of(scope: Scope) -> dict[str, Any]:
    """Return the extensions that identify the peer, to act on its behalf later."""
    extensions = scope.get("extensions", _NO_EXTENSIONS)
    return {name: extensions[name] for name in (_CERTIFICATE, _IS_OWNER) if name in extensions}


def with_peer_identity(scope: Scope, identity: Mapping[str, Any]) -> Scope:
    """Return a scope with the peer identity of another connection."""
    unrelated = {
        name: value
        for name, value in scope.get("extensions", _NO_EXTENSIONS).items()
        if name not in (_CERTIFICATE, _IS_OWNER)
    }
    return {**scope, "extensions": {**unrelated, **identity}}
