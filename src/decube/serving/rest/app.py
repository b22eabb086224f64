"""The REST application: the routes of all parts, and one translation of errors."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from litestar import Litestar, Request

from decube.kit.errors import require
from decube.serving.rest.bodies import refuse_before_body
from decube.serving.rest.conditions import IF_MATCH, IF_NONE_MATCH, refuse_unchecked
from decube.serving.rest.docs import DocsRoutes
from decube.serving.rest.errors import exception_handler
from decube.serving.rest.headers import headers_of
from decube.serving.rest.options import with_options
from decube.serving.rest.permissions import PERMISSION
from decube.serving.rest.routes import RestRoutes

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.serving.rest.access import RestAccess
    from decube.serving.rest.dependencies import RestOptions

_READS: Final = frozenset({"GET", "OPTIONS"})


def create_app(
    routes: Sequence[RestRoutes], options: RestOptions, version: str, access: RestAccess
) -> Litestar:
    """Make the application. `version` is the product's, for the OpenAPI document."""
    docs = RestRoutes(DocsRoutes(version, routes))
    handlers = [handler for part in (*routes, docs) for handler in part.handlers]

    async def check_write(request: Request[Any, Any, Any]) -> None:
        await access.authorize(request)
        _check_headers(request)
        await access.keep_body(request)

    for handler in handlers:
        require(PERMISSION in handler.opt, f"{handler.paths} declares no permission")
        is_read = handler.http_methods & _READS
        handler.before_request = access.authorize if is_read else check_write
    handlers = with_options(handlers)
    return Litestar(
        handlers,
        exception_handlers={Exception: exception_handler(options.body_bytes_max)},
        openapi_config=None,
        logging_config=None,
        request_max_body_size=options.body_bytes_max,
    )


def _check_headers(request: Request[Any, Any, Any]) -> None:
    """Refuse a write by its headers, after its route is found and before its body is read.

    The framework's guards would do the same, but it copies the handler for each of them.
    """
    headers = headers_of(request.scope)
    if IF_MATCH in headers or IF_NONE_MATCH in headers:
        refuse_unchecked(request)
    if b"expect" in headers:
        refuse_before_body(request)
