"""Turns the configuration of a pushed image into the configuration and manifest that nodes pull.

Layers are stored uncompressed, so their digests are the configuration's `diff_ids`. containerd
skips a layer whose `diff_id` it has unpacked before: an image that could claim any would get the
files of other namespaces. A label makes the id, by which nodes cache an image, differ by namespace.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Any, Final

import msgspec

from decube.images.server.directory import digest_of
from decube.images.types import MANIFEST_MEDIA_TYPE, Digest
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from collections.abc import Mapping

_NAMESPACE_LABEL: Final = "decube.io/namespace"
_CONFIG_MEDIA_TYPE: Final = "application/vnd.oci.image.config.v1+json"
_LAYER_MEDIA_TYPE: Final = "application/vnd.oci.image.layer.v1.tar"
_CONFIG_FIELDS: Final = (
    "architecture", "author", "config", "created", "history", "os", "variant",
)  # fmt: skip
"""Go reads names in any case, so another field such as `RootFS` could replace a checked one."""
_Word = Annotated[str, msgspec.Meta(pattern=r"\A[a-z0-9]{1,32}\Z")]


class _RootFilesystem(msgspec.Struct):
    diff_ids: Annotated[list[Digest], msgspec.Meta(min_length=1, max_length=256)]


class _Execution(msgspec.Struct, rename="pascal"):
    labels: dict[str, str] | None = None


class _Config(msgspec.Struct):
    os: _Word
    architecture: _Word
    rootfs: _RootFilesystem
    config: _Execution | None = None


class ImageConfig:
    """The configuration of an image for one namespace. Raises `Invalid`."""

    def __init__(self, fields: Mapping[str, Any], namespace: str) -> None:
        try:
            parsed = msgspec.convert(fields, _Config)
        except msgspec.ValidationError as error:
            raise Invalid(f"the configuration of the image is invalid: {error}") from error
        self.platform = f"{parsed.os}/{parsed.architecture}"
        self.layers = parsed.rootfs.diff_ids
        labels = (parsed.config.labels if parsed.config else None) or {}
        kept = {name: fields[name] for name in _CONFIG_FIELDS if name in fields}
        kept["config"] = (fields.get("config") or {}) | {
            "Labels": labels | {_NAMESPACE_LABEL: namespace}
        }
        kept["rootfs"] = {"type": "layers", "diff_ids": self.layers}
        self.content = msgspec.json.encode(kept, order="sorted")

    def manifest(self, sizes: Mapping[str, int]) -> bytes:
        """Return the OCI manifest, given the size of each layer."""
        config = _descriptor(_CONFIG_MEDIA_TYPE, digest_of(self.content), len(self.content))
        layers = [_descriptor(_LAYER_MEDIA_TYPE, digest, sizes[digest]) for digest in self.layers]
        return msgspec.json.encode(
            {
                "schemaVersion": 2,
                "mediaType": MANIFEST_MEDIA_TYPE,
                "config": config,
                "layers": layers,
            }
        )


def _descriptor(media_type: str, digest: str, size: int) -> dict[str, object]:
    return {"mediaType": media_type, "digest": digest, "size": size}
