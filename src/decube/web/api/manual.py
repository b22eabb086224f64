"""The REST routes of the manual. It needs no sign-in, because it explains how to get one.

All links are relative, so that it works below a path prefix of a proxy.
"""

from __future__ import annotations

import functools
import gzip
import re
from posixpath import splitext
from typing import Final

import msgspec

from decube.kit.http.negotiation import accepts_gzip
from decube.manual.former_names import FORMER_NAMES, current_name
from decube.manual.site import Manifest, read_compressed, read_manifest
from decube.serving.rest.asgi import ASGIApp, Scope
from decube.serving.rest.errors import HttpError
from decube.serving.rest.headers import headers_of
from decube.serving.rest.permissions import PUBLIC_ROUTE
from decube.serving.rest.responses import Response
from decube.serving.rest.routing import get

_TEXT: Final = b"text/plain; charset=utf-8"
_MEDIA_TYPES: Final = {
    ".html": b"text/html; charset=utf-8",
    ".js": b"text/javascript; charset=utf-8",
    ".css": b"text/css; charset=utf-8",
    ".json": b"application/json",
    ".xml": b"application/xml",
    ".svg": b"image/svg+xml",
    ".png": b"image/png",
}
_NAME_WITH_HASH: Final = re.compile(r"assets/.*\.[0-9a-f]{8}\.min\.\w+")
_get = functools.partial(get, documented=False, ignores_query=True)


class ManualRoutes:
    """The handlers of the manual's files."""

    @_get("/manual", PUBLIC_ROUTE)
    async def get_manual(self, scope: Scope) -> ASGIApp:
        """Serve the first page. Redirect from `/manual`, where its relative links would break."""
        if not scope["raw_path"].endswith(b"/"):
            return Response(307, b"", ((b"location", b"manual/"),))
        return _serve(scope, "index.html")

    @_get("/manual/{file:path}", PUBLIC_ROUTE)
    async def get_manual_file(self, scope: Scope, file: str) -> ASGIApp:
        """Serve a file. A page needs no suffix. `manual.json` shows that there is a site."""
        name = str(file).lstrip("/")
        if name == "manual.json":
            return Response(200, msgspec.json.encode({"version": _manifest().version}))
        page = f"{name}.html"
        if (former := name.removesuffix(".html")) in FORMER_NAMES:
            page = f"{current_name(former)[0]}.html"
        if page in _manifest().etags:
            location = f"../{page}" if scope["raw_path"].endswith(b"/") else page
            return Response(307, b"", ((b"location", location.encode()),))
        return _serve(scope, name)


def _manifest() -> Manifest:
    manifest = read_manifest()
    if manifest is None:
        raise HttpError(404, "not_found", "this build lacks the manual: `make docs` adds it")
    return manifest


def _serve(scope: Scope, name: str) -> ASGIApp:
    manifest = _manifest()
    content = read_compressed(manifest, name)
    if content is None:
        raise HttpError(404, "not_found", "the manual has no such page: see /manual/")
    is_immutable = _NAME_WITH_HASH.fullmatch(name) is not None
    headers = [
        (b"content-type", _MEDIA_TYPES.get(splitext(name)[1], _TEXT)),
        (b"etag", f'"{manifest.etags[name]}"'.encode()),
        (b"cache-control", b"max-age=31536000, immutable" if is_immutable else b"no-cache"),
        (b"vary", b"accept-encoding"),
        (b"x-content-type-options", b"nosniff"),
        (b"referrer-policy", b"no-referrer"),
        (b"content-security-policy", _policy(manifest)),
    ]
    if accepts_gzip(headers_of(scope).get(b"accept-encoding", b"").decode("latin-1")):
        return Response(200, content, (*headers, (b"content-encoding", b"gzip")))
    return Response(200, gzip.decompress(content), headers)


def _policy(manifest: Manifest) -> bytes:
    """Allow only the theme's scripts: the manual has the origin of the web page and its session."""
    scripts = "".join(f" 'sha256-{digest}'" for digest in manifest.script_hashes)
    return (
        f"default-src 'none'; script-src 'self'{scripts}; style-src 'self' 'unsafe-inline'; "
        "img-src 'self' data:; connect-src 'self'; frame-ancestors 'none'; base-uri 'none'; "
        "form-action 'none'"
    ).encode()
