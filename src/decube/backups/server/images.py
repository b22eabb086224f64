"""Saves the cluster's images that a namespace needs, and pushes them again.

The layers are one snapshot in the repository `volumes`, and the rest is in the manifest. A restore
is an ordinary push by its user, so permissions, quotas and the check of each digest apply. An
image's digest depends on its namespace, so under another name the objects get new references.
"""

from __future__ import annotations

import asyncio
import tempfile
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import IO, TYPE_CHECKING, Final

import msgspec

from decube.access.permissions import GROUP
from decube.backups.server.manifest import SavedImage, SavedImages
from decube.client.kubernetes.permissions import is_allowed
from decube.images.push import ImageSource, push_source
from decube.images.references import find_references, move_references
from decube.images.server.directory import digest_of
from decube.images.server.manifests import ImageConfig
from decube.images.server.service import Namespace
from decube.kit.errors import DecubeError, Denied, NotFound, Unavailable, system_reason

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterable, Sequence

    from decube.backups.server.context import BackupContext
    from decube.backups.types import Backup
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object
    from decube.images.server.service import ImageService
    from decube.images.types import ImageRecord

_HOST: Final = "_images"
"""The host of a volume's snapshot is its claim, and no claim can have this name."""


async def save_images(
    context: BackupContext, backup: Backup, items: Sequence[Object]
) -> tuple[SavedImages, list[str]]:
    """Return the saved images of a backup's objects, and why others are not saved."""
    namespace = Namespace(backup.namespace, backup.namespace_uid)
    images, errors, checked = list[SavedImage](), list[str](), set[str]()
    required = _find_users(backup.namespace, items)
    present = await _find_present(context.images(), namespace)
    users = await _find_other_users(context.images(), namespace, present) | required
    for digest, user in users.items():
        try:
            images.append(await _read_image(context.images(), namespace, digest, checked))
        except NotFound:
            remedy = "push it again, or change or delete that object"
            errors.append(f"the image {digest} of {user} is missing: {remedy}")
        except DecubeError as error:
            errors.append(f"the image {digest} of {user}: {error.message}")
    spare = []
    for digest in sorted(newest_of_each_name(present) - users.keys()):
        with suppress(DecubeError):  # Nothing needs it, and its damage is a problem of its own.
            spare.append(await _read_image(context.images(), namespace, digest, checked))
    if not (saved := [*images, *spare]):
        return SavedImages(), errors
    folder = context.images().directory.path(namespace.uid, saved[0].digest).parent.resolve()
    files = sorted({_file_of(str(folder), layer) for image in saved for layer in image.layers})
    try:
        summary = await context.restic(
            context.repository(backup.namespace, "volumes", context.server),
            "append",
            *("backup", "--files-from-raw=-", f"--host={_HOST}", f"--tag={backup.id}"),
            content="".join(f"{file}\0" for file in files).encode(),
        )
    except DecubeError as error:
        return SavedImages(), [*errors, f"the images are not saved: {error.message}"]
    snapshot = msgspec.json.decode(summary)["snapshot_id"]
    return SavedImages(snapshot, str(folder), tuple(images), tuple(spare)), errors


def newest_of_each_name(records: Iterable[ImageRecord]) -> set[str]:
    """Return the digests of the images that may be deployed before the next backup."""
    in_order = sorted(records, key=lambda record: record.pushed_at)
    return set({record.name: record.digest for record in in_order}.values())


async def _find_present(service: ImageService, namespace: Namespace) -> list[ImageRecord]:
    """Return the images of which a server has a copy.

    A lost one is a problem of its own. No backup could ever be complete again if it counted.
    """
    rows = await service.records.all(namespace.uid)
    if not (records := [row.record for row in rows if not row.record.is_removed]):
        return []
    copies = await service.copies.count(records)
    return [record for record, count in zip(records, copies, strict=True) if count]


async def _find_other_users(
    service: ImageService, namespace: Namespace, records: Sequence[ImageRecord]
) -> dict[str, str]:
    """Return the user of each image that is not collected, such as a job or Helm's history."""
    if not records:
        return {}
    users = await service.find_users(namespace.name)
    return {record.digest: user for record in records if (user := users.of(record.digest))}


def _find_users(namespace: str, items: Sequence[Object]) -> dict[str, str]:
    """Return an object that has its plain reference for each digest."""
    return {
        digest: f"{obj['kind'].lower()} {obj['metadata']['name']}"
        for obj in items
        if "namespace" in obj["metadata"] and obj["kind"] != "Secret"
        for owner, digest in sorted(find_references(msgspec.json.encode(obj)))
        if owner == namespace
    }


async def _read_image(
    service: ImageService, namespace: Namespace, digest: str, checked: set[str]
) -> SavedImage:
    """Return an image once this server has an intact copy. Add its blobs to `checked`."""
    record = (await service.get(namespace, digest)).record
    try:
        await _check_blobs(service, record, checked)
    except Unavailable:  # A damaged blob has been deleted, and another server may have it.
        await _check_blobs(service, record, checked)

    async def read(blob: str) -> Object:
        arguments = (namespace.uid, blob, 0, record.blobs[blob])
        content = await asyncio.to_thread(service.directory.read, *arguments)
        return msgspec.json.decode(content, type=dict)

    manifest = await read(digest)
    layers = {layer["digest"]: layer["size"] for layer in manifest["layers"]}
    return SavedImage(record.name, digest, await read(manifest["config"]["digest"]), layers)


async def _check_blobs(service: ImageService, record: ImageRecord, checked: set[str]) -> None:
    """Compare blobs with their digests: restic would save a damaged one without a complaint."""
    await service.copies.repair(record)
    for blob in record.blobs.keys() - checked:
        async for _ in service.copies.stream(record.namespace_uid, blob, record.blobs[blob]):
            pass
        checked.add(blob)


class ImageRestorer:
    """Brings the images of a backup into the namespace `target`."""

    def __init__(
        self, context: BackupContext, backup: Backup, saved: SavedImages, target: str
    ) -> None:
        self._context, self._backup, self._saved, self._target = context, backup, saved, target
        self._digests = {
            image.digest: digest_of(ImageConfig(image.config, target).manifest(image.layers))
            for image in saved.images
        }

    def with_new_references(self, obj: Object) -> Object:
        """Return an object that names the target's images, also those that a later run pushes."""
        if not self._digests or "namespace" not in obj["metadata"]:
            return obj
        content = msgspec.json.encode(obj)
        moved = move_references(content, self._backup.namespace, self._target, self._digests)
        return obj if moved == content else msgspec.json.decode(moved, type=dict)

    async def run(self, user: KubernetesClient, target_uid: str) -> list[str]:
        """Push the images that the target lacks, and return the failures."""
        errors, source = [], self._backup.namespace
        for image in self._saved.images:
            try:
                if await self._is_present(target_uid, self._digests[image.digest]):
                    continue
                if not await is_allowed(user, "get", "images", source, GROUP):
                    raise Denied(f"you may not get images in {source}")
                platform = ImageConfig(image.config, self._target).platform
                open_layer = partial(self._open_layer, image)
                content = ImageSource(image.config, platform, len(image.layers), open_layer)
                await push_source(user, self._target, image.name, content)
            except DecubeError as error:
                errors.append(f"image {image.name}: {error.message}")
        return errors

    async def _is_present(self, uid: str, digest: str) -> bool:
        """Look for the blobs too: a snapshot brings only the row to new machines."""
        service = self._context.images()
        with suppress(NotFound):
            image = await service.get(Namespace(self._target, uid), digest)
            return all(await service.copies.count([image.record]))
        return False

    @asynccontextmanager
    async def _open_layer(self, image: SavedImage, digest: str) -> AsyncIterator[IO[bytes]]:
        context, backup, saved = self._context, self._backup, self._saved
        # The layer is unpacked on this disk, and then pushed to it.
        await context.images().directory.ensure_room(2 * image.layers[digest])
        repository = context.repository(backup.namespace, "volumes", backup.holder)
        try:
            (temporary := context.directory / "tmp").mkdir(mode=0o700, parents=True, exist_ok=True)
            with tempfile.TemporaryDirectory(dir=temporary) as directory:
                file, path = Path(directory, "layer"), _file_of(saved.folder, digest)
                dump = ("dump", f"--target={file}", saved.snapshot, path)
                await context.restic(repository, "read", *dump)
                with await asyncio.to_thread(file.open, "rb") as layer:
                    yield layer
        except OSError as error:
            raise Unavailable(f"cannot unpack a layer: {system_reason(error)}") from error


def _file_of(folder: str, digest: str) -> str:
    return f"{folder}/{digest.removeprefix('sha256:')}"
