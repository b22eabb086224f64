"""Reads an image from an archive of `docker save`, or from an OCI archive, without unpacking it."""

from __future__ import annotations

import gzip
import json
import shutil
import tarfile
import zlib
from contextlib import contextmanager
from typing import IO, TYPE_CHECKING, Any, Final

from decube.kit.errors import Invalid, NotFound, system_reason

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

_JSON_BYTES_MAX: Final = 1 << 20
_INDEX_DEPTH_MAX: Final = 4
_GZIP_MAGIC, _ZSTD_MAGIC = b"\x1f\x8b", b"\x28\xb5\x2f\xfd"
_MALFORMED: Final = (
    *(tarfile.TarError, gzip.BadGzipFile, zlib.error, EOFError),
    *(LookupError, TypeError, ValueError, AttributeError, RecursionError),
)
_HINT: Final = "write it with `docker save -o FILE IMAGE` or `podman save -o FILE IMAGE`"


class ImageArchive:
    """One image of an open archive. Of several platforms, it is `platform`. Raises `Invalid`."""

    def __init__(self, file: Path, tar: tarfile.TarFile, platform: str) -> None:
        self._file = file
        self._tar = tar
        with _translate_errors(file):
            config, layers = self._find_image(platform)
            self.config: dict[str, Any] = self._read_json(config)
            self.platform = f"{self.config['os']}/{self.config['architecture']}"
            self.layers: dict[str, str] = dict(
                zip(self.config["rootfs"]["diff_ids"], layers, strict=True)
            )
            """The path of each layer, by the digest of its uncompressed content."""

    def extract_layer(self, digest: str, target: IO[bytes]) -> None:
        """Write a layer without its compression."""
        with _translate_errors(self._file), self._open(self.layers[digest]) as layer:
            magic = layer.read(len(_ZSTD_MAGIC))
            layer.seek(0)
            if magic == _ZSTD_MAGIC:
                raise Invalid(f"{self._file} has layers in zstd, but only gzip works", hint=_HINT)
            is_gzip = magic.startswith(_GZIP_MAGIC)
            shutil.copyfileobj(gzip.GzipFile(fileobj=layer) if is_gzip else layer, target)

    def _find_image(self, platform: str) -> tuple[str, list[str]]:
        """Return the paths of the image's configuration and layers."""
        names = {name.removeprefix("./") for name in self._tar.getnames()}
        by_config: dict[str, list[str]] = {}
        # With containerd's store, Docker lists only its own platform in `manifest.json`.
        if "index.json" in names or "manifest.json" not in names:
            by_config.update(self._images_of_index(self._read_json("index.json"), names, 0))
        if "manifest.json" in names:
            for image in self._read_json("manifest.json"):
                by_config[image["Config"]] = image["Layers"]
        if len(by_config) > 1:
            configs = {path: self._read_json(path) for path in by_config}
            by_config = {
                path: by_config[path]
                for path, config in configs.items()
                if f"{config.get('os')}/{config.get('architecture')}" == platform
            }
        if len(by_config) != 1:
            count = len(by_config)
            raise Invalid(f"{self._file} has {count} images for {platform}, not one", hint=_HINT)
        return by_config.popitem()

    def _images_of_index(
        self, index: dict[str, Any], names: set[str], depth: int
    ) -> Iterator[tuple[str, list[str]]]:
        for descriptor in index["manifests"] or ():
            path = _blob_path(descriptor)
            is_attestation = descriptor.get("platform", {}).get("os") == "unknown"
            # An export lists platforms that it does not contain.
            if is_attestation or path not in names:
                continue
            manifest = self._read_json(path)
            if "layers" in manifest:
                config = _blob_path(manifest["config"])
                if config in names:
                    yield config, list(map(_blob_path, manifest["layers"]))
            elif depth < _INDEX_DEPTH_MAX:
                yield from self._images_of_index(manifest, names, depth + 1)

    def _read_json(self, path: str) -> Any:  # noqa: ANN401 - decoded JSON
        with self._open(path) as member:
            return json.loads(member.read(_JSON_BYTES_MAX))

    def _open(self, path: str) -> IO[bytes]:
        for name in (path, f"./{path}"):
            if name in self._tar.getnames() and (member := self._tar.extractfile(name)):
                return member
        raise Invalid(f"{self._file} is not an image archive: it lacks {path}", hint=_HINT)


@contextmanager
def open_archive(file: Path, platform: str) -> Iterator[ImageArchive]:
    """Open a tar file, which may be compressed. Raises `NotFound` and `Invalid`."""
    with _translate_errors(file):
        tar = tarfile.open(file)  # noqa: SIM115 - the caller's errors must not be translated
    with tar:
        yield ImageArchive(file, tar, platform)


def _blob_path(descriptor: dict[str, str]) -> str:
    return "blobs/" + descriptor["digest"].replace(":", "/")


@contextmanager
def _translate_errors(file: Path) -> Iterator[None]:
    try:
        yield
    except _MALFORMED as error:
        raise Invalid(f"{file} is not an image archive, or is damaged", hint=_HINT) from error
    except FileNotFoundError as error:
        raise NotFound(f"{file} does not exist") from error
    except OSError as error:
        raise Invalid(f"cannot read or unpack {file}: {system_reason(error)}") from error
