"""The record that Helm keeps in a Secret or ConfigMap for each revision of a release."""

from __future__ import annotations

import base64
import gzip
import json
import zlib
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from decube.kube.metadata import Object

RELEASE_NAME: Final = "meta.helm.sh/release-name"
RELEASE_NAMESPACE: Final = "meta.helm.sh/release-namespace"
"""With these annotations, Helm marks the objects of a release."""
MALFORMED: Final = (KeyError, TypeError, ValueError, RecursionError, zlib.error)
_RECORD_BYTES_MAX: Final = 64 * 2**20
_GZIP: Final = 31


def decode_record(data: str, driver: str = "secret") -> Object:
    """Follow Helm's `decodeRelease`, after the base64 of a Secret. Raises one of `MALFORMED`."""
    packed = base64.b64decode(base64.b64decode(data) if driver == "secret" else data)
    record: Object = json.loads(zlib.decompressobj(_GZIP).decompress(packed, _RECORD_BYTES_MAX))
    if not isinstance(record["info"], dict):
        raise TypeError("info")
    return record


def encode_record(record: Object, driver: str = "secret") -> str:
    """Return the value of the key `release`."""
    data = base64.b64encode(gzip.compress(json.dumps(record).encode()))
    return (base64.b64encode(data) if driver == "secret" else data).decode()
