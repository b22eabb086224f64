"""The images that a simulated runtime can pull, and those that it has.

An image is a directory and settings; nothing is downloaded. A file lists them:

    - names: [localhost/web:1]
      root: /srv/web            # by default the files of this machine
      command: [httpd, -f]
      environment: {PATH: /bin}
      user: "1000"
    - names: [localhost/private:1]
      problem: 401 Unauthorized # every pull fails

Without such a file every name can be pulled. Such an image has the files of this machine and no
command: a container of it runs without a process until it is stopped.
"""

from __future__ import annotations

import hashlib
import time
from typing import TYPE_CHECKING

import msgspec

from decube.containers.image_names import full_name
from decube.kit.errors import Internal, Invalid, NotFound
from decube.pb.cri import runtime_pb2 as pb
from decube.pb.cri.runtime_pb2_grpc import ImageServiceServicer

if TYPE_CHECKING:
    from pathlib import Path


class ImageSettings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An image. The first name says which images are the same."""

    names: list[str]
    root: str = "/"
    entrypoint: list[str] = []
    command: list[str] = []
    environment: dict[str, str] = {}
    directory: str = ""
    user: str = ""
    size_bytes: int = 1 << 20
    problem: str = ""
    """Why it cannot be pulled."""

    @property
    def id(self) -> str:
        """The digest that stands for the image."""
        return f"sha256:{hashlib.sha256(self.names[0].encode()).hexdigest()}"


class Catalogue:
    """Knows images by their names, ids and digests."""

    def __init__(self, file: Path | None) -> None:
        self._offered = None if file is None else _read(file)
        self.present: dict[str, tuple[ImageSettings, set[str]]] = {}
        """The images on this machine by their id, each with the names by which it was pulled."""

    def pull(self, name: str) -> str:
        """Add an image, and return its id. Raises `NotFound`."""
        full = full_name(name)
        if self._offered is None:
            settings = ImageSettings([full])
        elif full in self._offered:
            settings = self._offered[full]
        else:
            raise NotFound(f'failed to pull and unpack image "{full}": {full}: not found')
        if settings.problem:
            raise Internal(f'failed to pull and unpack image "{full}": {settings.problem}')
        self.present.setdefault(settings.id, (settings, set()))[1].add(full)
        return settings.id

    def find(self, name: str) -> str | None:
        """Return the id of an image on this machine."""
        if name in self.present:
            return name
        full = full_name(name)
        found = (
            one
            for one, (settings, names) in self.present.items()
            if full in names
            or name.removeprefix("sha256:") == one.removeprefix("sha256:")
            or name in digests_of(settings, names)
        )
        return next(found, None)


def digests_of(settings: ImageSettings, names: set[str]) -> list[str]:
    """Return the names of an image with its digest."""
    plain = {name if "@" in name else f"{name.rpartition(':')[0]}@{settings.id}" for name in names}
    return sorted(plain)


def _read(file: Path) -> dict[str, ImageSettings]:
    """Return the images of a file by all their names. Raises `Invalid`."""
    try:
        images = msgspec.yaml.decode(file.read_bytes(), type=list[ImageSettings])
    except (OSError, msgspec.DecodeError) as error:
        raise Invalid(f"the images in {file} cannot be read: {error}", field="images") from error
    return {full_name(name): image for image in images for name in image.names}


# MERGED The image service of a simulated runtime.

if TYPE_CHECKING:
    from pathlib import Path

    import grpc

    _Context = grpc.aio.ServicerContext[object, object]


class ImageService(ImageServiceServicer):
    """Answers from a catalogue."""

    def __init__(self, catalogue: Catalogue, directory: Path) -> None:
        self._catalogue = catalogue
        self._directory = directory

    async def ImageStatus(
        self, request: pb.ImageStatusRequest, _: _Context
    ) -> pb.ImageStatusResponse:
        """Return an image, or none if it is not here."""
        found = self._catalogue.find(request.image.image)
        return pb.ImageStatusResponse(image=None if found is None else self._message(found))

    async def PullImage(self, request: pb.PullImageRequest, _: _Context) -> pb.PullImageResponse:
        """Take an image from the catalogue."""
        return pb.PullImageResponse(image_ref=self._catalogue.pull(request.image.image))

    async def ListImages(self, request: pb.ListImagesRequest, _: _Context) -> pb.ListImagesResponse:
        """Return all images, or the one that the filter names."""
        wanted = request.filter.image.image
        found = [self._catalogue.find(wanted)] if wanted else list(self._catalogue.present)
        return pb.ListImagesResponse(images=[self._message(one) for one in found if one])

    async def RemoveImage(
        self, request: pb.RemoveImageRequest, _: _Context
    ) -> pb.RemoveImageResponse:
        """Remove an image with all its names."""
        if (found := self._catalogue.find(request.image.image)) is not None:
            del self._catalogue.present[found]
        return pb.RemoveImageResponse()

    async def ImageFsInfo(self, _: pb.ImageFsInfoRequest, __: _Context) -> pb.ImageFsInfoResponse:
        """Return where images would be, and their size."""
        used = sum(image.size_bytes for image, _ in self._catalogue.present.values())
        usage = pb.FilesystemUsage(
            timestamp=time.time_ns(),
            fs_id=pb.FilesystemIdentifier(mountpoint=str(self._directory)),
            used_bytes=pb.UInt64Value(value=used),
            inodes_used=pb.UInt64Value(value=len(self._catalogue.present)),
        )
        return pb.ImageFsInfoResponse(image_filesystems=[usage])

    def _message(self, image_id: str) -> pb.Image:
        settings, names = self._catalogue.present[image_id]
        user = settings.user.partition(":")[0]
        return pb.Image(
            id=image_id,
            repo_tags=sorted(name for name in names if "@" not in name),
            repo_digests=digests_of(settings, names),
            size=settings.size_bytes,
            uid=pb.Int64Value(value=int(user)) if user.isdecimal() else None,
            username="" if user.isdecimal() else user,
        )
