"""`/openapi.json`, and `/docs`: a page to read and try the API, which loads nothing external.

The page is Swagger UI, which the build copies from a Python package into `static/`
(`tools/docs_assets.py`). In a source tree that was not built, `/docs` says so. All links are
relative, so that the page works below a path prefix of a proxy.
"""

from __future__ import annotations

import functools
import zlib
from pathlib import Path
from typing import TYPE_CHECKING

from decube.serving.rest.asgi import ASGIApp, Scope
from decube.serving.rest.errors import HttpError
from decube.serving.rest.openapi.document import openapi_json
from decube.serving.rest.permissions import PUBLIC_ROUTE
from decube.serving.rest.responses import Response
from decube.serving.rest.routing import RestRoutes, get

if TYPE_CHECKING:
    from collections.abc import Sequence


STATIC = Path(__file__).parents[1] / "static"
ASSETS = {
    "swagger-ui-bundle.js": b"text/javascript; charset=utf-8",
    "swagger-ui.css": b"text/css; charset=utf-8",
}

_OK, _TEMPORARY_REDIRECT, _NOT_FOUND = 200, 307, 404
_HTML = b"text/html; charset=utf-8"
_START_SCRIPT = "start.js"
_POLICY = (
    b"content-security-policy",
    (
        b"default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; "
        b"img-src 'self' data:; connect-src 'self'; frame-ancestors 'none'; base-uri 'none'"
    ),
)
_PAGE = b"""<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>DeCube API</title>
<link rel="icon" href="data:,">
<link rel="stylesheet" href="docs/swagger-ui.css">
</head>
<body>
<div id="api"></div>
<script src="docs/swagger-ui-bundle.js"></script>
<script src="docs/start.js"></script>
</body>
</html>
"""
_START = b"""SwaggerUIBundle({
  url: "openapi.json", dom_id: "#api", deepLinking: true, validatorUrl: null,
});
"""
PAGE_WITHOUT_FILES = b"""<!doctype html>
<html lang="en">
<head><meta charset="utf-8"><title>DeCube API</title></head>
<body>
<h1>DeCube API</h1>
<p>The API is described in <a href="openapi.json">openapi.json</a>.</p>
<p>This installation lacks the files of the page that shows it. <code>make build</code> in the
source tree adds them, and every wheel contains them.</p>
</body>
</html>
"""
_get = functools.partial(get, documented=False, ignores_query=True)


class DocsRoutes:
    """Handlers of the OpenAPI document and the page that shows it."""

    def __init__(self, version: str, parts: Sequence[RestRoutes]) -> None:
        self._document = functools.partial(openapi_json, version, parts)
        self._openapi: bytes | None = None

    @_get("/openapi.json", PUBLIC_ROUTE)
    async def openapi(self) -> ASGIApp:
        """Return the OpenAPI document."""
        if self._openapi is None:
            self._openapi = self._document()
        return Response(_OK, self._openapi)

    @_get("/docs", PUBLIC_ROUTE)
    async def page(self, scope: Scope) -> ASGIApp:
        """Serve Swagger UI. Redirect from `/docs/`, where its relative links would break."""
        if scope["raw_path"].endswith(b"/"):
            return Response(_TEMPORARY_REDIRECT, b"", ((b"location", b"../docs"),))
        page = _PAGE if _read_static_file("swagger-ui-bundle.js") else PAGE_WITHOUT_FILES
        return Response(_OK, page, ((b"content-type", _HTML), _POLICY))

    @_get("/docs/{file}", PUBLIC_ROUTE)
    async def asset(self, file: str) -> ASGIApp:
        """Serve a static file of Swagger UI. Browsers revalidate it each time."""
        body = _START if file == _START_SCRIPT else _read_static_file(file)
        if body is None:
            raise HttpError(_NOT_FOUND, "not_found", "the page of the API has no such file")
        media_type = ASSETS.get(file, ASSETS["swagger-ui-bundle.js"])
        etag = b'"%08x"' % zlib.crc32(body)
        cache = ((b"etag", etag), (b"cache-control", b"no-cache"))
        return Response(_OK, body, ((b"content-type", media_type), *cache, _POLICY))


@functools.cache
def _read_static_file(name: str) -> bytes | None:
    """Return a file of the page, or None if it is unknown or was not built."""
    if name not in ASSETS:
        return None
    path = STATIC / name
    return path.read_bytes() if path.is_file() else None
