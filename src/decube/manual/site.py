"""The built site of the manual, which `tools/manual.py` adds to the package.

Each file is stored compressed, and is read for each request, so a server keeps only their list,
and that only after a first request. A name that is not in the list never reaches the disk.
"""

from __future__ import annotations

import functools
import json
from pathlib import Path
from typing import Final, NamedTuple

SITE: Final = Path(__file__).resolve().parent / "site"
MANIFEST: Final = "manifest.json"


class Manifest(NamedTuple):
    """The content of the site. `script_hashes` are the SHA-256 of its inline scripts."""

    version: str
    script_hashes: list[str]
    etags: dict[str, str]


def read_manifest() -> Manifest | None:
    """Return the list of files, or None if the site was not built."""
    try:
        return _read_manifest((SITE / MANIFEST).stat().st_mtime_ns)
    except FileNotFoundError:
        return None


@functools.lru_cache(maxsize=1)
def _read_manifest(_modified: int) -> Manifest:
    return Manifest(**json.loads((SITE / MANIFEST).read_bytes()))


def read_compressed(manifest: Manifest, name: str) -> bytes | None:
    """Return a file of the site in gzip's format, or None."""
    return (SITE / f"{name}.gz").read_bytes() if name in manifest.etags else None
