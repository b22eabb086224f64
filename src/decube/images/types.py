"""The record of an image, and the messages of `/decube/v1/images/`."""

from __future__ import annotations

from typing import Annotated, Any, Final, Literal

import msgspec

from decube.images.references import DIGEST

CHUNK_BYTES: Final = 1 << 20
"""The most that one request uploads, before compression."""
MANIFEST_MEDIA_TYPE: Final = "application/vnd.oci.image.manifest.v1+json"
Digest = Annotated[str, msgspec.Meta(pattern=rf"\A{DIGEST}\Z")]
ImageStatus = Literal["Ready", "Degraded", "Missing", "Recovered", "Orphaned"]


class ImageRecord(msgspec.Struct, frozen=True, kw_only=True):
    """An image of one namespace, as the store and each server's directory have it.

    `blobs` has the sizes of its manifest, configuration and layers. Times are Unix seconds.
    `updated_at` grows with each change, so a file that is newer than its row reveals a restore.
    Such an image `is_recovered`, and is not collected until it is used or pushed again.
    """

    namespace: str
    namespace_uid: Annotated[str, msgspec.Meta(pattern=r"\A[A-Za-z0-9][A-Za-z0-9-]{0,63}\Z")]
    digest: Digest
    name: str
    platform: str
    blobs: dict[Digest, int]
    copies_min: int = 1
    pushed_at: float
    used_at: float
    updated_at: float
    is_unused: bool = False
    is_removed: bool = False
    is_recovered: bool = False


class ImageSummary(msgspec.Struct, frozen=True, kw_only=True):
    """An image as users see it. `copies` counts the running servers that have all of it."""

    namespace: str
    name: str
    digest: str
    reference: str
    platform: str
    size_bytes: int
    copies: int
    status: ImageStatus
    pushed_at: str
    used_at: str


class ImageList(msgspec.Struct, frozen=True):
    """Images, the newest first."""

    images: list[ImageSummary]


class PushRequest(msgspec.Struct, frozen=True):
    """Asks to store the image with an OCI configuration, whose `diff_ids` name the layers."""

    name: str
    config: dict[str, Any]


class PushResponse(msgspec.Struct, frozen=True):
    """The layers to upload before the request is repeated, or else the stored image."""

    missing: list[str] = []
    reference: str = ""
    copies: int = 0


class UploadResponse(msgspec.Struct, frozen=True):
    """How many bytes of a layer this server has, which is where the upload continues."""

    offset: int
