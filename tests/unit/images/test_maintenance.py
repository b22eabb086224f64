"""Collection, recovery after a restore, and damaged files, with a real store and directory."""

from __future__ import annotations

import base64
import gzip
import zlib
from datetime import UTC, datetime
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.image_archives import image_config
from tests.support.store.backends import embedded

from decube.images.server.directory import ImageDirectory, digest_of
from decube.images.server.maintenance import ImageMaintenance
from decube.images.server.service import ImageCluster, ImageLimits, ImageService, Namespace
from decube.images.types import PushRequest
from decube.kit.clock import ManualClock
from decube.kit.disk_reserve import NoSpace, read_disk
from decube.kit.errors import Conflict, Invalid, Unavailable
from decube.kube.kinds import built_in_kinds
from decube.store.types import Delete, KeyRange, Put, RangeRequest, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from decube.store.protocol import Store

SHOP = Namespace("shop", "uid-1")
RETENTION_S = 86400
EVERYTHING = KeyRange.prefix(b"/decube/")


class Server:
    def __init__(self, store: Store, directory: Path) -> None:
        # Later than the times of the files.
        self.store, self.clock = store, ManualClock(datetime(2200, 1, 1, tzinfo=UTC))
        kinds = [kind for kind in built_in_kinds() if kind.group in ("apps", "batch")]
        cluster = ImageCluster(store, tuple, lambda: self.clock.advance(0), lambda: kinds)
        limits = ImageLimits(1000, 100_000, 100_000, RETENTION_S)
        self.service = ImageService(cluster, directory, limits, self.clock)
        self.maintenance = ImageMaintenance(self.service, self.clock)

    async def push(self, name: str) -> str:
        layers = (b"base", name.encode())
        for layer in layers:
            await self.service.upload(SHOP, digest_of(layer), 0, len(layer), zlib.compress(layer))
        return (await self.service.push(SHOP, PushRequest(name, image_config(*layers)))).reference

    async def put(self, key: str, value: str) -> None:
        await self.store.txn(Txn(success=(Put(key.encode(), value.encode()),)))

    async def states_after_retention(self) -> dict[str, str]:
        for _ in range(3):
            await self.maintenance.synchronize()
            await self.maintenance.collect()
            await self.clock.advance(RETENTION_S + 1)
        images = await self.service.list(SHOP.uid, (SHOP.uid,))
        return {image.name: image.status for image in images}


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[Server]:
    async with embedded() as store:
        yield Server(store, tmp_path)


async def test_only_images_that_nothing_of_their_namespace_names_are_collected(
    server: Server,
) -> None:
    for name, key in {
        "replicas": "/decube/kubernetes/apps/replicasets/shop/web-1",
        "revision": "/decube/kubernetes/apps/controllerrevisions/shop/db-1",
        "cron": "/decube/kubernetes/batch/cronjobs/shop/report",
        "job": "/decube/job-revisions/0a1b",
        "foreign": "/decube/kubernetes/apps/replicasets/other/web-1",
    }.items():
        await server.put(key, f'{{"image":"{await server.push(name)}"}}')
    states = await server.states_after_retention()
    assert states == dict.fromkeys(("replicas", "revision", "cron", "job"), "Ready")
    assert server.service.directory.size_of(SHOP.uid, digest_of(b"foreign")) is None


def encoded(content: str | bytes) -> str:
    return base64.b64encode(content.encode() if isinstance(content, str) else content).decode()


async def test_an_image_that_only_an_encoded_or_unserved_object_names_stays(server: Server) -> None:
    """Images that only a Secret or Helm's history named were removed, with their only copy."""
    objects, names = "/decube/kubernetes", ("secret", "helm", "values", "unserved", "script")
    secret, helm, values, unserved, script = [await server.push(name) for name in names]
    await server.push("unused")
    release = encoded(encoded(gzip.compress(f'{{"manifest":"image: {helm}"}}'.encode())))
    for key, value in {
        "core/secrets/shop/settings": encoded(f"IMAGE={secret}"),
        "core/secrets/shop/sh.helm.release.v1.web.v1": release,
        "core/configmaps/shop/values": values.partition("@")[2],
        "example.org/widgets/shop/one": unserved,
    }.items():
        await server.put(f"{objects}/{key}", f'{{"data":{{"key":"{value}"}}}}')
    archive = Put(b"/decube/job-scripts/0a1b", zlib.compress(f"run {script}".encode() * 9))
    await server.store.txn(Txn(success=(archive,)))
    assert await server.states_after_retention() == dict.fromkeys(names, "Ready")


@pytest.mark.parametrize("value", ['{"encrypted":"0a1b"}', '{"metadata":{"na'])
async def test_an_unreadable_object_may_need_any_image(server: Server, value: str) -> None:
    digest = (await server.push("web")).partition("@")[2]
    await server.put(key := "/decube/kubernetes/core/secrets/shop/settings", value)
    assert await server.states_after_retention() == {"web": "Ready"}
    with pytest.raises(Conflict, match="settings, which cannot be read"):
        await server.service.remove(SHOP, digest)
    await server.put(key, "{}")
    assert await server.states_after_retention() == {}


@pytest.mark.parametrize("is_in_snapshot", [False, True])
async def test_a_restore_never_deletes_an_image(server: Server, *, is_in_snapshot: bool) -> None:
    reference = await server.push("web")
    await server.maintenance.collect()
    rows = (await server.store.range(RangeRequest(range=EVERYTHING))).kvs if is_in_snapshot else ()
    workload = "/decube/kubernetes/apps/deployments/shop/web"
    await server.put(workload, reference)
    assert await server.states_after_retention() == {"web": "Ready"}

    await server.store.txn(Txn(success=(Delete(EVERYTHING),)))
    await server.store.txn(Txn(success=tuple(Put(row.key, row.value) for row in rows)))
    await server.maintenance.collect()
    assert await server.states_after_retention() == {"web": "Recovered"}
    await server.put(workload, reference)
    assert await server.states_after_retention() == {"web": "Ready"}


async def test_a_damaged_blob_is_not_served_and_is_reported(server: Server) -> None:
    await server.push("web")
    digest = digest_of(b"web")
    server.service.directory.path(SHOP.uid, digest).write_bytes(b"bad")
    with pytest.raises(Unavailable, match="damaged"):
        await anext(server.service.copies.stream(SHOP.uid, digest, 3))
    problems = await server.maintenance.find_problems("one")
    assert [problem.reason for problem in problems] == ["ImageMissing"]
    await server.push("web")
    assert await server.maintenance.find_problems("one") == []


async def test_a_damaged_row_is_written_again(server: Server) -> None:
    """Its image counted as absent for ever, and could not even be pushed again."""
    digest = (await server.push("web")).partition("@")[2]
    await server.maintenance.synchronize()
    await server.put(f"/decube/images/{SHOP.uid}/{digest}", "{")
    assert await server.states_after_retention() == {"web": "Recovered"}


async def test_an_upload_continues_where_the_server_is(server: Server) -> None:
    async def upload(offset: int, chunk: bytes) -> int:
        return await server.service.upload(
            SHOP, digest_of(b"abcd"), offset, 4, zlib.compress(chunk)
        )

    assert [await upload(2, b"cd"), await upload(0, b"ab"), await upload(0, b"ab")] == [0, 2, 2]
    with pytest.raises(Invalid, match="more than 2 bytes"):
        await upload(2, bytes(1 << 20))
    assert await upload(2, b"cd") == 4


async def test_only_its_own_abandoned_files_are_deleted(server: Server, tmp_path: Path) -> None:
    await server.service.upload(SHOP, digest_of(b"abcd"), 0, 4, zlib.compress(b"ab"))
    archive = tmp_path / "images/saved/web.tar"
    archive.parent.mkdir()
    archive.write_bytes(b"an operator's")
    await server.maintenance.synchronize()
    assert archive.exists()
    assert server.service.directory.files() == {}


async def test_images_never_take_the_space_whose_lack_evicts_pods(tmp_path: Path) -> None:
    disk = read_disk(tmp_path)
    with pytest.raises(NoSpace, match="the image needs"):
        await ImageDirectory(tmp_path).ensure_room(
            disk.free.size_bytes - disk.eviction_threshold.size_bytes
        )
