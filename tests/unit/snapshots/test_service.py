"""The snapshot service: concurrent requests, cancellation, names and damage."""

from __future__ import annotations

import asyncio
import json
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from typing import TYPE_CHECKING

import pytest
from structlog.testing import capture_logs
from tests.support.store.backends import embedded
from tests.support.store.snapshots import KIB, noise, service_with_small_chunks
from tests.support.waiting import WAIT_S_MAX

from decube.archives.location.directory import DirectoryLocation
from decube.kit.errors import (
    AlreadyExists,
    Closed,
    Conflict,
    Damaged,
    Exhausted,
    Invalid,
    NotFound,
    Unavailable,
)
from decube.snapshots.dependencies import SnapshotDependencies, SnapshotOptions
from decube.snapshots.locations import SnapshotIndex
from decube.snapshots.reader import ChunkFile
from decube.snapshots.reads import READERS_MAX
from decube.snapshots.service import SnapshotDraft, Snapshots
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from decube.archives.index import IndexPage
    from decube.snapshots.types import SnapshotView
    from decube.store.dumps import DumpPiece
    from decube.store.embedded import EmbeddedStore
    from decube.store.types import Revision


class SlowDirectory(DirectoryLocation):
    """A directory that can wait before it reads or writes, and that can be full."""

    def __init__(self, root: Path) -> None:
        super().__init__(root)
        self.may_continue = asyncio.Event()
        self.may_continue.set()
        self.waited = asyncio.Event()
        self.waiting = 0
        self.full = False
        self.unavailable = False

    def halt(self) -> None:
        self.may_continue.clear()
        self.waited.clear()

    @property
    def files(self) -> None:  # type: ignore[override]
        """None, so that all chunks pass through this class."""

    async def read(self, key: str, offset: int, length: int) -> bytes:
        if "chunk" in key:
            await self._wait()
            if self.unavailable:
                raise Unavailable("the location does not answer")
        return await super().read(key, offset, length)

    async def write(self, key: str, pieces: AsyncIterator[bytes]) -> None:
        # The last of four chunks. Two are written at a time, so the first two exist by then.
        if key.endswith("chunk-3"):
            await self._wait()
        if self.full and key.endswith("chunk-3"):
            raise Exhausted("there is no room", reason="no_room")
        await super().write(key, pieces)

    async def _wait(self) -> None:
        if not self.may_continue.is_set():
            self.waiting += 1
            self.waited.set()
            await self.may_continue.wait()
            self.waiting -= 1

    async def wait_until_waiting(self, count: int) -> None:
        async with asyncio.timeout(WAIT_S_MAX):
            while self.waiting < count:
                self.waited.clear()
                await self.waited.wait()


class Scene:
    def __init__(self, store: EmbeddedStore, folder: Path) -> None:
        self.store = store
        self.folder = folder
        self.location = SlowDirectory(folder)
        self.service = service_with_small_chunks(store, self.location)

    async def fill(self) -> None:
        for number in range(4):
            await self.store.txn(Txn(success=(Put(b"key-%d" % number, noise(50 * KIB)),)))

    async def create(self) -> str:
        return (await self.service.create(SnapshotDraft())).id


@pytest.fixture
async def scene(tmp_path: Path) -> AsyncIterator[Scene]:
    async with scene_in(tmp_path) as made:
        await made.fill()
        yield made


@asynccontextmanager
async def scene_in(folder: Path) -> AsyncIterator[Scene]:
    async with embedded() as store, asyncio.timeout(WAIT_S_MAX):
        made = Scene(store, folder)
        try:
            yield made
        finally:
            made.location.may_continue.set()
            await made.service.close()


async def test_only_one_snapshot_is_created_at_a_time(scene: Scene) -> None:
    scene.location.halt()
    begun, task = scene.service.begin(SnapshotDraft())
    assert begun.status == "creating"
    await scene.location.waited.wait()
    with pytest.raises(Conflict, match=begun.id) as rejected:
        await scene.service.create(SnapshotDraft())
    assert rejected.value.details["id"] == begun.id
    scene.location.may_continue.set()
    assert (await task).id == begun.id
    assert await scene.create() != begun.id


async def test_a_cancelled_caller_does_not_end_a_creation(scene: Scene) -> None:
    scene.location.halt()
    waiting = asyncio.create_task(scene.service.create(SnapshotDraft()))
    await scene.location.waited.wait()
    waiting.cancel()
    await asyncio.wait([waiting])
    assert [view.status for view in (await scene.service.list()).snapshots] == ["creating"]
    scene.location.may_continue.set()
    (snapshot,) = (await scene.service.list()).snapshots
    while snapshot.status == "creating":
        (snapshot,) = (await scene.service.list()).snapshots
    assert snapshot.status == "completed"


async def test_progress_is_reported(scene: Scene) -> None:
    scene.location.halt()
    begun, task = scene.service.begin(SnapshotDraft())
    await scene.location.waited.wait()
    progress = await scene.service.progress(begun.id)
    assert progress.phase == "creating"
    assert 0 <= progress.progress < 100
    assert 2 <= progress.chunks_uploaded < progress.chunks_total
    scene.location.may_continue.set()
    await task
    assert (await scene.service.progress(begun.id)).phase == "completed"


async def test_a_failed_creation_leaves_no_chunks_and_reports_its_reason(scene: Scene) -> None:
    scene.location.full = True
    begun, task = scene.service.begin(SnapshotDraft())
    with pytest.raises(Exhausted, match="there is no room"):
        await task
    assert list(await scene.location.list_objects("snapshots")) == []
    failed = await scene.service.get(begun.id)
    assert (failed.status, failed.error) == ("failed", "there is no room")
    progress = await scene.service.progress(begun.id)
    assert (progress.phase, progress.errors) == ("failed", ["there is no room"])
    assert progress.error_code == "exhausted"
    assert await scene.service.delete(begun.id)
    assert (await scene.service.list()).snapshots == []


async def test_close_ends_a_creation_and_removes_its_chunks(scene: Scene) -> None:
    scene.location.halt()
    waiting = asyncio.create_task(scene.service.create(SnapshotDraft()))
    await scene.location.waited.wait()
    assert len(await scene.location.list_objects("snapshots")) >= 2
    await scene.service.close()
    with pytest.raises(Closed, match="the server is stopping"):
        await waiting
    assert list(await scene.location.list_objects("snapshots")) == []
    with pytest.raises(Closed):
        scene.service.begin(SnapshotDraft())


async def test_a_user_cancels_a_creation_and_its_caller_learns_that(scene: Scene) -> None:
    scene.location.halt()
    waiting = asyncio.create_task(scene.service.create(SnapshotDraft(user="alice")))
    await scene.location.waited.wait()
    (running,) = await scene.service.statuses("", "")
    await scene.service.cancel(running, "bob")
    with pytest.raises(Conflict, match="bob has cancelled it"):
        await waiting
    assert list(await scene.location.list_objects("snapshots")) == []
    (ended,) = await scene.service.statuses("", "")
    assert (running.phase, ended.phase, ended.user) == ("Running", "Cancelled", "alice")
    scene.location.may_continue.set()
    scene.service.begin(SnapshotDraft())  # This one is cancelled before its first step.
    await scene.service.cancel((await scene.service.statuses("", ""))[1], "bob")
    assert (await scene.service.create(SnapshotDraft())).status == "completed"


async def test_a_snapshot_that_is_completed_during_a_list_is_listed(scene: Scene) -> None:
    scene.location.halt()
    begun, task = scene.service.begin(SnapshotDraft())
    await scene.location.waited.wait()
    read_page = scene.service.index.page

    async def read_page_and_wait(limit: int, first_id: str = "") -> IndexPage:
        page = await read_page(limit, first_id)
        scene.location.may_continue.set()
        await task
        return page

    scene.service.index.page = read_page_and_wait  # type: ignore[method-assign]
    assert [view.id for view in (await scene.service.list()).snapshots] == [begun.id]


async def test_a_snapshot_in_use_is_not_deleted(scene: Scene) -> None:
    name = await scene.create()
    scene.location.halt()
    restoring = asyncio.create_task(scene.service.restore(name))
    await scene.location.waited.wait()
    assert (await scene.service.progress(name)).phase == "restoring"
    with pytest.raises(Conflict, match="restoring"):
        await scene.service.delete(name)
    with pytest.raises(Conflict, match=name):
        await scene.service.restore(name)
    scene.location.may_continue.set()
    await restoring
    assert await scene.service.delete(name)


async def test_the_number_of_readers_is_limited(scene: Scene) -> None:
    name = await scene.create()
    scene.location.halt()
    verifying = [asyncio.create_task(scene.service.verify(name)) for _ in range(READERS_MAX)]
    await scene.location.wait_until_waiting(READERS_MAX)
    with pytest.raises(Exhausted, match="already being read"):
        await scene.service.verify(name)
    scene.location.may_continue.set()
    assert all(result.valid for result in await asyncio.gather(*verifying))


async def test_a_restore_that_is_cancelled_changes_nothing(scene: Scene) -> None:
    name = await scene.create()
    last = (await scene.store.txn(Txn(success=(Put(b"later", b"v"),)))).revision
    scene.location.halt()
    restoring = asyncio.create_task(scene.service.restore(name))
    await scene.location.waited.wait()
    restoring.cancel()
    await asyncio.wait([restoring])
    assert (await scene.store.status()).revision == last
    assert (await scene.service.progress(name)).phase == "failed"


async def test_a_restore_that_is_cancelled_too_late_is_reported_as_completed(
    scene: Scene, tmp_path: Path
) -> None:
    name = await scene.create()
    last = (await scene.store.txn(Txn(success=(Put(b"later", b"v"),)))).revision

    async def cancelled_while_it_is_installed(dump: AsyncIterator[DumpPiece]) -> Revision:
        async def pieces() -> AsyncIterator[DumpPiece]:
            async for piece in dump:
                assert isinstance(piece, ChunkFile)
                yield replace(piece, on_read=cancel_after_the_last)
            is_last.set()

        return await scene.store.restore(pieces())

    def cancel_after_the_last() -> None:
        if is_last.is_set():
            # Cancel after the store has begun the step that it cannot undo.
            asyncio.get_running_loop().call_soon(restoring.cancel)

    is_last = asyncio.Event()

    service = Snapshots(
        SnapshotDependencies(
            source=scene.store,
            index=SnapshotIndex(DirectoryLocation(tmp_path)),
            restore=cancelled_while_it_is_installed,
        ),
        SnapshotOptions(),
    )
    with capture_logs() as logs:
        restoring = asyncio.create_task(service.restore(name))
        await asyncio.wait([restoring])
    assert restoring.cancelled()
    assert [entry["event"] for entry in logs] == ["a snapshot was restored in place"]
    assert logs[0]["revision"] == (await scene.store.status()).revision > last
    assert (await service.progress(name)).phase == "completed"
    await service.close()


async def test_damage_is_found_by_the_dump_without_hash_checks(
    scene: Scene, tmp_path: Path
) -> None:
    name = await scene.create()
    chunk = tmp_path / "snapshots" / name / "chunk-1"
    content = bytearray(chunk.read_bytes())
    content[1000] ^= 1
    chunk.write_bytes(content)
    last = (await scene.store.status()).revision
    with pytest.raises(Damaged):
        await scene.service.restore(name, skip_hash_check=True)
    assert (await scene.store.status()).revision == last


async def test_damage_is_reported_until_all_hashes_are_correct(
    scene: Scene, tmp_path: Path
) -> None:
    name = await scene.create()
    path = tmp_path / "snapshots" / name / "manifest.json"
    sound = path.read_text()
    manifest = json.loads(sound)
    manifest["chunks"][0]["sha256"] = "0" * 64
    path.write_text(json.dumps(manifest))
    assert not (await scene.service.verify(name)).valid
    await scene.service.restore(name, skip_hash_check=True)
    assert (await scene.service.progress(name)).phase == "failed"
    path.write_text(sound)
    await scene.service.restore(name)
    assert (await scene.service.progress(name)).phase == "completed"
    await scene.service.restore(name, skip_hash_check=True)
    assert (await scene.service.progress(name)).phase == "completed"


async def test_a_store_without_restore_in_place_suggests_the_alternative(tmp_path: Path) -> None:
    async with embedded() as store:
        service = Snapshots(
            SnapshotDependencies(source=store, index=SnapshotIndex(DirectoryLocation(tmp_path))),
            SnapshotOptions(),
        )
        snapshot = await service.create(SnapshotDraft())
        with pytest.raises(Invalid, match="on the backend etcd") as rejected:
            await service.restore(snapshot.id)
        assert "--to-endpoint" in str(rejected.value.details["hint"])
        await service.close()


async def test_a_list_with_an_unreadable_manifest_contains_the_other_snapshots(
    scene: Scene, tmp_path: Path
) -> None:
    names = [await scene.create() for _ in range(3)]
    (tmp_path / "snapshots" / names[1] / "manifest.json").write_text("{")
    page = await scene.service.list()
    assert [view.id for view in page.snapshots] == [names[2], names[0]]
    assert page.unreadable == 1
    with pytest.raises(Damaged, match=f"manifest of snapshot {names[1]} is damaged"):
        await scene.service.get(names[1])
    assert await scene.service.delete(names[1])
    assert (await scene.service.list()).unreadable == 0


async def test_a_damaged_manifest_is_a_damaged_snapshot(scene: Scene, tmp_path: Path) -> None:
    snapshot_id = await scene.create()
    (tmp_path / "snapshots" / snapshot_id / "manifest.json").write_text("{")
    verified = await scene.service.verify(snapshot_id)
    assert (verified.valid, verified.chunks_checked) == (False, 0)
    assert verified.errors[0].startswith(f"the manifest of snapshot {snapshot_id} is damaged: ")
    with pytest.raises(Damaged, match="the manifest of snapshot"):
        await scene.service.restore(snapshot_id)


@pytest.mark.parametrize("skip_hash_check", [False, True])
async def test_damage_that_only_the_store_finds_is_reported_with_the_snapshot(
    scene: Scene, tmp_path: Path, *, skip_hash_check: bool
) -> None:
    snapshot_id = await scene.create()
    chunk = tmp_path / "snapshots" / snapshot_id / "chunk-0"
    content = bytearray(chunk.read_bytes())
    content[len(content) // 2] ^= 1
    chunk.write_bytes(content)
    before = (await scene.store.status()).revision
    with capture_logs() as logged, pytest.raises(Damaged, match=f"snapshot {snapshot_id} is dam"):
        await scene.service.restore(snapshot_id, skip_hash_check=skip_hash_check)
    assert [event["event"] for event in logged] == ["a snapshot was not restored"]
    assert snapshot_id in logged[0]["error"]
    assert (await scene.store.status()).revision == before


@pytest.mark.parametrize("name", ["x", "snap-1", "../a"])
async def test_an_unknown_name_is_not_found(scene: Scene, name: str) -> None:
    for call in (scene.service.get, scene.service.progress, scene.service.restore):
        with pytest.raises(NotFound) as rejected:
            await call(name)
        assert rejected.value.message == f"there is no snapshot with the id or name '{name}'"
    assert not await scene.service.delete(name)


async def test_a_unique_name_is_accepted_instead_of_an_id(scene: Scene) -> None:
    """`snapshots restore NAME` rejected the name that the list shows."""
    snapshot = await scene.service.create(SnapshotDraft(name="before upgrade"))
    assert (await scene.service.get("before upgrade")).id == snapshot.id
    assert (await scene.service.progress("before upgrade")).id == snapshot.id
    assert (await scene.service.verify("before upgrade")).valid
    assert (await scene.service.download("before upgrade")).id == snapshot.id
    assert await scene.service.restore("before upgrade")
    assert await scene.service.delete("before upgrade")
    assert (await scene.service.list()).snapshots == []


async def test_a_name_of_several_snapshots_is_rejected_with_their_ids(scene: Scene) -> None:
    made = [await scene.service.create(SnapshotDraft(name="daily")) for _ in range(2)]
    with pytest.raises(Invalid, match="2 snapshots have the name 'daily'") as rejected:
        await scene.service.delete("daily")
    for snapshot in made:
        assert snapshot.id in rejected.value.message
    assert len((await scene.service.list()).snapshots) == len(made)


async def test_a_failed_snapshot_is_found_by_its_name(scene: Scene) -> None:
    scene.location.full = True
    scene.location.halt()
    scene.location.may_continue.set()
    with pytest.raises(Exhausted):
        await scene.service.create(SnapshotDraft(name="too large"))
    assert (await scene.service.get("too large")).status == "failed"


async def test_a_snapshot_is_not_deleted_during_its_download(scene: Scene) -> None:
    name = await scene.create()
    download = await scene.service.download(name)
    await anext(download.content)
    with pytest.raises(Conflict, match=r"is in use \(downloading\): try again later"):
        await scene.service.delete(name)
    # An aborted download does not block the deletion.
    await download.content.aclose()
    assert await scene.service.delete(name)


async def test_a_snapshot_that_another_server_deletes_during_a_download_is_not_damaged(
    scene: Scene,
) -> None:
    name = await scene.create()
    download = await scene.service.download(name)
    await anext(download.content)
    assert await Scene(scene.store, scene.folder).service.delete(name)
    with pytest.raises(NotFound, match=f"snapshot {name} was deleted"):
        _ = [piece async for piece in download.content]
    assert (await scene.service.progress(name)).error_code == NotFound.code


async def download_all(scene: Scene, name: str) -> bytes:
    return b"".join([piece async for piece in (await scene.service.download(name)).content])


READINGS = {
    "verify": lambda scene, name: scene.service.verify(name),
    "download": download_all,
    "restore": lambda scene, name: scene.service.restore(name),
}


@pytest.mark.parametrize("found_by", READINGS)
@pytest.mark.parametrize("read_by", READINGS)
async def test_damage_is_reported_until_the_snapshot_is_read_without_an_error(
    scene: Scene, found_by: str, read_by: str
) -> None:
    name = await scene.create()
    chunk = scene.folder / "snapshots" / name / "chunk-1"
    content = chunk.read_bytes()
    chunk.write_bytes(bytes(len(content)))
    with suppress(Damaged):
        await READINGS[found_by](scene, name)
    found = await scene.service.progress(name)
    assert (found.phase, found.error_code) == ("failed", Damaged.code)
    assert "chunk-1" in "; ".join(found.errors)
    assert found.failed_at
    chunk.write_bytes(content)
    await READINGS[read_by](scene, name)
    sound = await scene.service.progress(name)
    assert (sound.phase, sound.errors, sound.failed_at) == ("completed", [], "")


@pytest.mark.parametrize("reading", ["verify", "download"])
async def test_an_unreachable_location_is_not_damage(scene: Scene, reading: str) -> None:
    name = await scene.create()
    scene.location.unavailable = True
    with pytest.raises(Unavailable):
        await READINGS[reading](scene, name)
    assert (await scene.service.progress(name)).phase == "completed"
    # Earlier damage stays reported.
    scene.location.unavailable = False
    (scene.folder / "snapshots" / name / "chunk-1").write_bytes(b"")
    await scene.service.verify(name)
    found = await scene.service.progress(name)
    scene.location.unavailable = True
    with pytest.raises(Unavailable):
        await READINGS[reading](scene, name)
    assert await scene.service.progress(name) == found


async def test_an_aborted_download_is_not_damage(scene: Scene) -> None:
    name = await scene.create()
    (scene.folder / "snapshots" / name / "chunk-1").write_bytes(b"")
    await scene.service.verify(name)
    found = await scene.service.progress(name)
    assert found.error_code == Damaged.code
    download = await scene.service.download(name)
    await anext(download.content)
    await download.content.aclose()
    assert await scene.service.progress(name) == found


async def test_damage_that_is_found_again_has_a_new_time(scene: Scene) -> None:
    name = await scene.create()
    (scene.folder / "snapshots" / name / "chunk-1").write_bytes(b"")
    times = []
    for _ in range(2):
        with pytest.raises(Damaged):
            await download_all(scene, name)
        times.append((await scene.service.progress(name)).failed_at)
    assert times[0] < times[1]


async def make_archive(scene: Scene) -> tuple[str, bytes]:
    """Return a snapshot that was deleted from the location."""
    name = await scene.create()
    archive = b"".join([piece async for piece in (await scene.service.download(name)).content])
    await scene.service.delete(name)
    return name, archive


async def begin_upload(
    scene: Scene, name: str, archive: bytes
) -> tuple[asyncio.Task[SnapshotView], asyncio.Event]:
    """Upload the first half. The upload ends when the event is set."""
    begun, ends = asyncio.Event(), asyncio.Event()

    async def broken() -> AsyncIterator[bytes]:
        yield archive[: len(archive) // 2]
        begun.set()
        await ends.wait()

    uploading = asyncio.create_task(scene.service.upload(name, broken()))
    await begun.wait()
    return uploading, ends


async def whole(archive: bytes) -> AsyncIterator[bytes]:
    yield archive


async def test_a_failed_upload_keeps_the_snapshot_that_another_server_stored(
    scene: Scene,
) -> None:
    name, archive = await make_archive(scene)
    failing, ends = await begin_upload(scene, name, archive)
    await Scene(scene.store, scene.folder).service.upload(name, whole(archive))
    ends.set()
    with pytest.raises(Invalid, match="ends too early"):
        await failing
    assert (await scene.service.verify(name)).valid


async def test_an_upload_fails_if_a_failed_upload_to_another_server_removed_its_chunks(
    scene: Scene,
) -> None:
    name, archive = await make_archive(scene)
    failing, ends = await begin_upload(scene, name, archive)
    other = Scene(scene.store, scene.folder)
    other.location.halt()
    storing = asyncio.create_task(other.service.upload(name, whole(archive)))
    await other.location.waited.wait()
    ends.set()
    with pytest.raises(Invalid, match="ends too early"):
        await failing
    other.location.may_continue.set()
    with pytest.raises(Unavailable, match=r"is incomplete: .* try again"):
        await storing
    await other.service.upload(name, whole(archive))
    assert (await other.service.verify(name)).valid


async def test_a_second_upload_of_the_same_snapshot_is_rejected_until_the_first_ends(
    scene: Scene,
) -> None:
    name, archive = await make_archive(scene)
    failing, ends = await begin_upload(scene, name, archive)
    with pytest.raises(Conflict, match="is already being uploaded: try again"):
        await scene.service.upload(name, whole(archive))
    ends.set()
    with pytest.raises(Invalid, match="ends too early"):
        await failing
    await scene.service.upload(name, whole(archive))
    with pytest.raises(AlreadyExists):
        await scene.service.upload(name, whole(archive))
