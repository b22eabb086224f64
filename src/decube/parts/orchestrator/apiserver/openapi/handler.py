"""Serves `/openapi/v3`. The built-in documents are generated at build time."""

from __future__ import annotations

import gzip
import hashlib
from functools import cache
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.apiserver.http.responses import Response, json_response
from decube.parts.orchestrator.apiserver.openapi.custom_resources import (
    crd_openapi_document,
    crd_openapi_hashes,
)
from decube.parts.orchestrator.model import schema

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.parts.orchestrator.registry.cache.catalogue import KindCatalogue

_V3_PATH: Final = "/openapi/v3"
_SUFFIX: Final = ".json.gz"


@cache
def _built_in_document_hashes() -> dict[str, str]:
    """Return the hash of each built-in OpenAPI document, by its path such as `apis/apps/v1`."""
    return {
        file.name.removesuffix(_SUFFIX).replace("_", "/"): hashlib.sha256(
            file.read_bytes()
        ).hexdigest()
        for file in schema.DIRECTORY.joinpath("openapi").iterdir()
        if file.name.endswith(_SUFFIX)
    }


def openapi_v3_response(
    path: str, encoding: str, catalogue: KindCatalogue, aggregated: Mapping[str, str]
) -> Response | None:
    """Serve the `/openapi/v3` index or a group version's document; None for any other path.

    `aggregated` has the hashes of the documents that extension servers serve, for the index.
    """
    if not path.startswith(_V3_PATH):
        return None
    name = path.removeprefix(_V3_PATH).strip("/")
    if not name:
        custom = crd_openapi_hashes(catalogue)
        paths = {
            name: {"serverRelativeURL": f"{_V3_PATH}/{name}?hash={digest}"}
            for name, digest in sorted(
                {**custom, **aggregated, **_built_in_document_hashes()}.items()
            )
        }
        return json_response({"paths": paths})
    if name not in _built_in_document_hashes():
        document = crd_openapi_document(catalogue, name)
        return None if document is None else json_response(document)
    file = schema.DIRECTORY.joinpath("openapi", f"{name.replace('/', '_')}{_SUFFIX}")
    content = file.read_bytes()
    cached = (b"cache-control", b"public, max-age=31536000")
    if "gzip" in encoding:
        return Response(200, content, headers=[(b"content-encoding", b"gzip"), cached])
    return Response(200, gzip.decompress(content), headers=[cached])
