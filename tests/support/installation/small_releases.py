"""Archives with the manifest of a release, but no programs."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from decube.cri.image_import import tar_archive

if TYPE_CHECKING:
    from pathlib import Path


def write_small_release(
    directory: Path, architecture: str, version: str = "9.0.0", padding: bytes = b""
) -> Path:
    """Write an archive, and return its path."""
    manifest = {"id": f"{version}-test", "version": version, "architecture": architecture}
    files = {"decube/padding": padding, "decube/release.json": json.dumps(manifest).encode()}
    path = directory / f"decube-{version}-{architecture}.tar"
    path.write_bytes(tar_archive(files))
    return path
