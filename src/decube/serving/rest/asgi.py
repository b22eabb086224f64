"""The types of ASGI, the interface between the HTTP server and the applications that it runs."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Any, TypedDict


class Scope(TypedDict):
    """An HTTP request without its body."""

    type: str
    http_version: str
    method: str
    scheme: str
    root_path: str
    path: str
    raw_path: bytes
    query_string: bytes
    headers: Sequence[tuple[bytes, bytes]]
    client: tuple[str, int] | None
    server: tuple[str, int | None] | None
    extensions: dict[str, Any]
    state: dict[str, Any]
    """What the layers of the application have found out about this request."""
    path_params: dict[str, str]
    """Set by the router."""
    path_template: str
    """Set by the router, such as `/api/v1/pods/{name}`."""


Message = dict[str, Any]
"""An event, such as a part of a body. Its `type` tells its other fields."""
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
ASGIApp = Callable[[Scope, Receive, Send], Awaitable[None]]
