"""Builds container images from files of this machine, into a directory that the lab serves.

    blobs/DIGEST   layers, configurations and manifests
    tags/NAME      the digest of a manifest; the name is percent-encoded

Layers are not compressed, so that pulls take little CPU time.
"""

from __future__ import annotations

import hashlib
import io
import json
import re
import subprocess
import tarfile
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Final, NamedTuple, TypedDict
from urllib.parse import quote

from tools.dist.architectures import host_architecture
from tools.dist.layers import BuildError

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

_OCI: Final = "application/vnd.oci.image."
MANIFEST_TYPE: Final = f"{_OCI}manifest.v1+json"
_PATH: Final = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


class Link(NamedTuple):
    """A symbolic link in a layer."""

    target: str


class Directory(NamedTuple):
    """A directory in a layer."""

    mode: int = 0o755


class File(NamedTuple):
    """A file in a layer."""

    content: bytes | Path
    mode: int = 0o755


Entries = dict[str, Link | Directory | File]
"""The content of a layer, by paths without the leading slash."""


class Descriptor(TypedDict):
    """The reference to a blob in a manifest."""

    mediaType: str
    digest: str
    size: int


class ImageStore:
    """The images in a directory. A lab can serve it while images are added."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def add_layer(self, entries: Entries) -> Descriptor:
        """Store a layer, with the parent directories of its entries."""
        parents = {
            str(parent): Directory()
            for name in entries
            for parent in PurePosixPath(name).parents[:-1]
        }
        data = io.BytesIO()
        with tarfile.open(fileobj=data, mode="w") as archive:
            for name, entry in sorted((parents | entries).items()):
                _add_entry(archive, name, entry)
        return self._add_blob(data.getvalue(), f"{_OCI}layer.v1.tar")

    def add_image(
        self, name: str, layers: Sequence[Descriptor], config: Mapping[str, object]
    ) -> list[str]:
        """Store an image, and return the digests of its manifest, configuration and layers.

        `name` has a registry and a tag. `config` has OCI's fields, such as `Entrypoint`.
        """
        about = {
            "architecture": host_architecture().debian,
            "os": "linux",
            # With the label, two tags of the same content have different ids.
            "config": {"Env": [_PATH], "Labels": {"stands-for": name}, **config},
            "rootfs": {"type": "layers", "diff_ids": [layer["digest"] for layer in layers]},
        }
        described = self._add_blob(json.dumps(about).encode(), f"{_OCI}config.v1+json")
        fields = {"schemaVersion": 2, "mediaType": MANIFEST_TYPE, "config": described}
        manifest = self._add_blob(json.dumps(fields | {"layers": layers}).encode(), MANIFEST_TYPE)
        _write_atomically(self._tag_file(name), manifest["digest"].encode())
        return [blob["digest"] for blob in (manifest, described, *layers)]

    def find(self, repository: str, reference: str) -> Path | None:
        """Return the blob that a tag or a digest refers to."""
        tag = self._tag_file(f"{repository}:{reference}")
        blob = self.blob_file(tag.read_text() if tag.is_file() else reference)
        return blob if blob.is_file() else None

    def blob_file(self, digest: str) -> Path:
        """Return where a blob is stored."""
        return self._directory / "blobs" / quote(digest, safe=":")

    def _tag_file(self, name: str) -> Path:
        return self._directory / "tags" / quote(name, safe=":")

    def _add_blob(self, data: bytes, media_type: str) -> Descriptor:
        digest = f"sha256:{hashlib.sha256(data).hexdigest()}"
        _write_atomically(self.blob_file(digest), data)
        return {"mediaType": media_type, "digest": digest, "size": len(data)}


def shared_libraries(program: Path, search: Sequence[Path] = ()) -> Entries:
    """Return the loader and the libraries of a program, also from directories to `search`."""
    variables = {"LD_LIBRARY_PATH": ":".join(map(str, search))}
    listing = subprocess.run(
        ["/usr/bin/ldd", program], env=variables, capture_output=True, text=True, check=False
    ).stdout  # It fails for static programs and for other files.
    if missing := re.findall(r"(\S+) => not found", listing):
        raise BuildError(f"{program} needs {', '.join(missing)}")
    libraries = {f"usr/lib/{name}": path for name, path in re.findall(r"(\S+) => (/\S+)", listing)}
    loaders = {path[1:]: path for path in re.findall(r"(?m)^\t(/\S+) \(", listing)}
    return {name: File(Path(path)) for name, path in (libraries | loaders).items()}


def _add_entry(archive: tarfile.TarFile, name: str, entry: Link | Directory | File) -> None:
    info, data = tarfile.TarInfo(name), b""
    if isinstance(entry, Link):
        info.type, info.linkname = tarfile.SYMTYPE, entry.target
    elif isinstance(entry, Directory):
        info.type, info.mode = tarfile.DIRTYPE, entry.mode
    else:
        data = entry.content.read_bytes() if isinstance(entry.content, Path) else entry.content
        info.mode, info.size = entry.mode, len(data)
    archive.addfile(info, io.BytesIO(data))


def _write_atomically(file: Path, data: bytes) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    partial = file.with_name(f"{file.name}.partial")
    partial.write_bytes(data)
    partial.replace(file)
