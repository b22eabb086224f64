"""Reads the names in image archives, and decompresses archives, which `ctr` 1.x cannot do."""

from __future__ import annotations

import bz2
import gzip
import json
import lzma
import shutil
import tarfile
import zlib
from compression import zstd
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from decube.cri.image_names import full_name
from decube.kit.errors import Invalid, system_reason

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from io import BufferedIOBase
    from pathlib import Path

_OPENERS_BY_MAGIC: Final[Mapping[bytes, Callable[[Path], BufferedIOBase]]] = {
    b"\x1f\x8b": gzip.GzipFile,
    b"BZh": bz2.BZ2File,
    b"\xfd7zXZ\0": lzma.LZMAFile,
    b"\x28\xb5\x2f\xfd": zstd.ZstdFile,
}
_INDEX_BYTES_MAX: Final = 4 * 2**20
_CONTAINERD_NAME: Final = "io.containerd.image.name"
_OCI_NAME: Final = "org.opencontainers.image.ref.name"


def decompress_archive(file: Path, scratch: Path) -> Path:
    """Return `file` if it is not compressed, else `scratch` with its content. Raises `Invalid`."""
    try:
        with file.open("rb") as source:
            start = source.read(max(map(len, _OPENERS_BY_MAGIC)))
        for magic, open_compressed in _OPENERS_BY_MAGIC.items():
            if start.startswith(magic):
                scratch.touch(mode=0o600)
                with open_compressed(file) as compressed, scratch.open("wb") as target:
                    shutil.copyfileobj(compressed, target)
                return scratch
    except (EOFError, zlib.error, lzma.LZMAError, zstd.ZstdError) as error:
        raise Invalid("the archive is incomplete or damaged") from error
    except OSError as error:
        raise Invalid(f"cannot unpack the archive: {system_reason(error)}") from error
    return file


def read_image_names(file: Path) -> list[str]:
    """Return the full names of the images in a Docker or OCI archive. Raises `Invalid`."""
    try:
        with tarfile.open(file, "r:") as archive:
            tags = [
                tag
                for image in _read_json(archive, "manifest.json") or ()
                for tag in image.get("RepoTags") or ()
            ]
            index = _read_json(archive, "index.json") or {}
        for manifest in index.get("manifests", ()):
            annotations = manifest.get("annotations", {})
            # OCI's name is often only a tag.
            name = annotations.get(_CONTAINERD_NAME) or annotations.get(_OCI_NAME, "")
            tags += [name] * ("/" in name)
        names = sorted(set(map(full_name, tags)))
    except OSError as error:
        raise Invalid(f"cannot read the archive: {system_reason(error)}") from error
    except (tarfile.TarError, ValueError, AttributeError, TypeError) as error:
        raise Invalid("it is not a complete image archive, as `docker save` writes it") from error
    if not names:
        raise Invalid("it has no image with a name: create it with `docker save NAME:TAG`")
    return names


def _read_json(archive: tarfile.TarFile, name: str) -> Any:  # noqa: ANN401 - decoded JSON
    """Decode a file at the top of an archive; None if it is missing."""
    for path in (name, f"./{name}"):
        with suppress(KeyError):
            if content := archive.extractfile(path):
                return json.loads(content.read(_INDEX_BYTES_MAX))
    return None
