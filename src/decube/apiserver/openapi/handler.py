"""Serves `/openapi/v3`. The built-in documents are generated at build time.

The index links to each document with a hash of its content. Clients cache such a URL for good, so a
request with an outdated hash is redirected to the current one.
"""

from __future__ import annotations

import gzip
from functools import cache
from typing import TYPE_CHECKING, Final

from decube.apiserver.http.responses import (
    REVALIDATE,
    Response,
    compute_etag,
    etag_conditional_response,
    json_response,
)
from decube.apiserver.openapi.custom_resources import crd_openapi_document, crd_openapi_hashes
from decube.kit.http.negotiation import accepts_gzip
from decube.kube import schema

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.apiserver.http.request import ApiRequest
    from decube.registry.cache.catalogue import KindCatalogue

_V3_PATH: Final = "/openapi/v3"
_SUFFIX: Final = ".json.gz"
_IMMUTABLE: Final = "public, immutable, max-age=31536000"


@cache
def _built_in_openapi_document_hashes() -> dict[str, str]:
    """Return the hash of each built-in OpenAPI document, by its path such as `apis/apps/v1`."""
    return {
        file.name.removesuffix(_SUFFIX).replace("_", "/"): compute_etag(file.read_bytes())
        for file in schema.DIRECTORY.joinpath("openapi").iterdir()
        if file.name.endswith(_SUFFIX)
    }


def openapi_v3_response(
    request: ApiRequest, catalogue: KindCatalogue, aggregated: Mapping[str, str]
) -> Response | None:
    """Serve the `/openapi/v3` index or a group version's document; None for any other path.

    `aggregated` has the hashes of the documents that extension servers serve, for the index.
    """
    if not request.path.startswith(_V3_PATH):
        return None
    name = request.path.removeprefix(_V3_PATH).strip("/")
    built_in, custom = _built_in_openapi_document_hashes(), crd_openapi_hashes(catalogue)
    if not name:
        hashes = sorted({**custom, **aggregated, **built_in}.items())
        paths = {
            name: {"serverRelativeURL": _openapi_v3_url_with_hash(name, tag)}
            for name, tag in hashes
        }
        return json_response({"paths": paths})
    if (tag := built_in.get(name) or custom.get(name)) is None:
        return None
    if (requested := request.query.get("hash")) and requested != tag:
        location = (b"location", _openapi_v3_url_with_hash(name, tag).encode())
        return Response(301, b"", headers=[location])

    def build() -> Response:
        if name not in built_in:
            return json_response(crd_openapi_document(catalogue, name))
        file = schema.DIRECTORY.joinpath("openapi", f"{name.replace('/', '_')}{_SUFFIX}")
        if accepts_gzip(request.header(b"accept-encoding")):
            return Response(200, file.read_bytes(), headers=[(b"content-encoding", b"gzip")])
        return Response(200, gzip.decompress(file.read_bytes()))

    cache_control = _IMMUTABLE if requested else REVALIDATE
    return etag_conditional_response(request.header(b"if-none-match"), tag, cache_control, build)


def _openapi_v3_url_with_hash(name: str, tag: str) -> str:
    return f"{_V3_PATH}/{name}?hash={tag}"
