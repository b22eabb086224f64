"""The image service of the simulated runtime, and its catalogue of images.

An image is a directory and a configuration; nothing is downloaded. A YAML file lists them:

    - names: [localhost/web:1]
      root: /srv/web            # by default the host's files
      command: [httpd, -f]
      environment: {PATH: /bin}
      user: "1000"
    - names: [localhost/private:1]
      problem: 401 Unauthorized # every pull fails

Without that file, every name can be pulled. Such an image has the host's files and no command, so
its containers run without a process until they are stopped.
"""

from __future__ import annotations

import asyncio
import hashlib
import time
from typing import TYPE_CHECKING, Final

import msgspec

from decube.cri.image_names import full_name
from decube.kit.errors import Internal, Invalid, NotFound
from decube.pb.cri import runtime_pb2 as pb

if TYPE_CHECKING:
    from pathlib import Path

_PULL_S: Final = 0.01
"""A real pull can be cancelled, which `critest` checks with a deadline of 1 ms."""


class SimulatedImage(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An entry of the images file. The image id is derived from the first name."""

    names: list[str]
    root: str = "/"
    entrypoint: list[str] = []
    command: list[str] = []
    environment: dict[str, str] = {}
    directory: str = ""
    user: str = ""
    size_bytes: int = 1 << 20
    problem: str = ""
    """If set, every pull fails with this message."""

    @property
    def id(self) -> str:
        """The image id."""
        return f"sha256:{hashlib.sha256(self.names[0].encode()).hexdigest()}"


class ImageCatalogue:
    """The images that can be pulled and those that are present, by name, id or digest."""

    def __init__(self, file: Path | None) -> None:
        self._pullable = None if file is None else _read_images_file(file)
        self.present: dict[str, tuple[SimulatedImage, set[str]]] = {}
        """The present images by id, each with the names by which it was pulled."""

    def pull(self, name: str) -> str:
        """Add an image, and return its id. Raises `NotFound`."""
        full = full_name(name)
        if self._pullable is None:
            image = SimulatedImage([full])
        elif full in self._pullable:
            image = self._pullable[full]
        else:
            raise NotFound(f'failed to pull and unpack image "{full}": {full}: not found')
        if image.problem:
            raise Internal(f'failed to pull and unpack image "{full}": {image.problem}')
        self.present.setdefault(image.id, (image, set()))[1].add(full)
        return image.id

    def find(self, name: str) -> str | None:
        """Return the id of a present image."""
        if name in self.present:
            return name
        full = full_name(name)
        matches = (
            image_id
            for image_id, (image, names) in self.present.items()
            if full in names
            or name.removeprefix("sha256:") == image_id.removeprefix("sha256:")
            or name in digests_of(image, names)
        )
        return next(matches, None)


def digests_of(image: SimulatedImage, names: set[str]) -> list[str]:
    """Return the `repo@digest` references of an image."""
    digests = {name if "@" in name else f"{name.rpartition(':')[0]}@{image.id}" for name in names}
    return sorted(digests)


def _read_images_file(file: Path) -> dict[str, SimulatedImage]:
    """Return the images of a file by all their names. Raises `Invalid`."""
    try:
        images = msgspec.yaml.decode(file.read_bytes(), type=list[SimulatedImage])
    except (OSError, msgspec.DecodeError) as error:
        raise Invalid(f"the images in {file} cannot be read: {error}", field="images") from error
    return {full_name(name): image for image in images for name in image.names}


class ImageService:
    """Serves the CRI's image service from a catalogue."""

    def __init__(self, catalogue: ImageCatalogue, directory: Path) -> None:
        self._catalogue = catalogue
        self._directory = directory

    async def ImageStatus(self, request: pb.ImageStatusRequest) -> pb.ImageStatusResponse:
        """Return an image, or an empty response if it is not present."""
        image_id = self._catalogue.find(request.image.image)
        return pb.ImageStatusResponse(image=None if image_id is None else self._cri_image(image_id))

    async def PullImage(self, request: pb.PullImageRequest) -> pb.PullImageResponse:
        """Mark an image of the catalogue as present."""
        await asyncio.sleep(_PULL_S)
        return pb.PullImageResponse(image_ref=self._catalogue.pull(request.image.image))

    async def ListImages(self, request: pb.ListImagesRequest) -> pb.ListImagesResponse:
        """Return all images, or the one that the filter names."""
        name = request.filter.image.image
        image_ids = [self._catalogue.find(name)] if name else list(self._catalogue.present)
        return pb.ListImagesResponse(
            images=[self._cri_image(image_id) for image_id in image_ids if image_id]
        )

    async def RemoveImage(self, request: pb.RemoveImageRequest) -> pb.RemoveImageResponse:
        """Remove an image with all its names."""
        if (image_id := self._catalogue.find(request.image.image)) is not None:
            del self._catalogue.present[image_id]
        return pb.RemoveImageResponse()

    async def ImageFsInfo(self, _: pb.ImageFsInfoRequest) -> pb.ImageFsInfoResponse:
        """Return the image filesystem and the total size of present images."""
        used = sum(image.size_bytes for image, _ in self._catalogue.present.values())
        usage = pb.FilesystemUsage(
            timestamp=time.time_ns(),
            fs_id=pb.FilesystemIdentifier(mountpoint=str(self._directory)),
            used_bytes=pb.UInt64Value(value=used),
            inodes_used=pb.UInt64Value(value=len(self._catalogue.present)),
        )
        return pb.ImageFsInfoResponse(image_filesystems=[usage])

    def _cri_image(self, image_id: str) -> pb.Image:
        image, names = self._catalogue.present[image_id]
        user = image.user.partition(":")[0]
        return pb.Image(
            id=image_id,
            repo_tags=sorted(name for name in names if "@" not in name),
            repo_digests=digests_of(image, names),
            size=image.size_bytes,
            uid=pb.Int64Value(value=int(user)) if user.isdecimal() else None,
            username="" if user.isdecimal() else user,
        )
