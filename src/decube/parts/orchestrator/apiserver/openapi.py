"""Serves the OpenAPI documents. Those of built-in kinds were made when DeCube was built."""

from __future__ import annotations

import gzip
import hashlib
from functools import cache
from importlib.resources import files
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.apiserver.answers import Answer, json_answer
from decube.parts.orchestrator.apiserver.custom_openapi import custom_document, custom_hashes
from decube.parts.orchestrator.apiserver.old_openapi import old_answer
from decube.parts.orchestrator.model import schema

if TYPE_CHECKING:
    from decube.parts.orchestrator.registry.cache.catalogue import Catalogue

_ROOT: Final = "/openapi/v3"
_SUFFIX: Final = ".json.gz"
_OLD: Final = "/openapi/v2"


@cache
def _hashes() -> dict[str, str]:
    """Return the hash of each document by its path, such as `apis/apps/v1`."""
    return {
        file.name.removesuffix(_SUFFIX).replace("_", "/"): hashlib.sha256(
            file.read_bytes()
        ).hexdigest()
        for file in files(schema).joinpath("openapi").iterdir()
        if file.name.endswith(_SUFFIX)
    }


def openapi_answer(path: str, accept: str, encoding: str, catalogue: Catalogue) -> Answer | None:
    """Return the answer for a path, None if it is another one."""
    if path.rstrip("/") == _OLD:
        return old_answer(accept, catalogue)
    if not path.startswith(_ROOT):
        return None
    name = path.removeprefix(_ROOT).strip("/")
    custom = custom_hashes(catalogue)
    if not name:
        paths = {
            name: {"serverRelativeURL": f"{_ROOT}/{name}?hash={found}"}
            for name, found in sorted({**custom, **_hashes()}.items())
        }
        return json_answer({"paths": paths})
    if name not in _hashes():
        return json_answer(custom_document(catalogue, name)) if name in custom else None
    file = files(schema).joinpath("openapi", f"{name.replace('/', '_')}{_SUFFIX}")
    content = file.read_bytes()
    cached = (b"cache-control", b"public, max-age=31536000")
    if "gzip" in encoding:
        return Answer(200, content, headers=[(b"content-encoding", b"gzip"), cached])
    return Answer(200, gzip.decompress(content), headers=[cached])
