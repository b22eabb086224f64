"""Responses to OPTIONS, which name the methods of a path.

The framework has its own, but they name only the methods of a path's first handler, without HEAD.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from litestar import route
from litestar.types import ASGIApp

from decube.serving.rest.responses import Response

if TYPE_CHECKING:
    from collections.abc import Iterable

    from litestar.handlers import HTTPRouteHandler

_NO_CONTENT = 204


def with_options(handlers: Iterable[HTTPRouteHandler]) -> list[HTTPRouteHandler]:
    """Return the handlers, preceded by one for OPTIONS on each of their paths."""
    handlers = list(handlers)
    methods: dict[str, list[str]] = {}
    for handler in handlers:
        for path in handler.paths:
            methods.setdefault(path, []).extend(sorted(handler.http_methods))
    # The framework makes its own for a path unless it sees these first.
    return [_options(path, names) for path, names in methods.items()] + handlers


def _options(path: str, methods: list[str]) -> HTTPRouteHandler:
    names = ", ".join((*methods, "OPTIONS")).replace("GET", "GET, HEAD")
    header = (b"allow", names.encode())

    async def options() -> ASGIApp:
        return Response(_NO_CONTENT, b"", (header,))

    # The framework accepts no 204 from a handler that returns an application: `Response` sets it.
    return route(path, http_method=["OPTIONS"], status_code=200)(options)
