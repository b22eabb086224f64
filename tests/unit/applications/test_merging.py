"""A node brings new versions of a project's files into a volume that a service writes to."""

from __future__ import annotations

import os
from pathlib import Path, PurePosixPath

import pytest

from decube.agent.unnamed_volumes import merging

CONTENT = PurePosixPath("content")


@pytest.fixture(autouse=True)
def _no_wait_for_the_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    """Leave out syncfs, which waits for what all other tests have written."""
    monkeypatch.setattr(merging, "_sync", lambda _: None)


def deploy(volume: Path, files: dict[str, str], source: str = "web") -> merging.Conflicts:
    items = [
        merging.file_item(CONTENT / name, 0o640, text.encode(), is_configuration=".conf" in name)
        for name, text in files.items()
    ]
    return merging.merge(volume, source, str(files), items, (os.getuid(), os.getgid()))


def read(directory: Path) -> dict[str, str]:
    return {path.name: path.read_text() for path in directory.iterdir()}


def test_a_deployment_changes_only_what_the_service_has_not(tmp_path: Path) -> None:
    names = ("updated", "written", "both", "dropped", "dropped-written", "deleted", "a.conf")
    deploy(tmp_path, dict.fromkeys(names, "1"))
    content = tmp_path / "content"
    for name in ("written", "both", "dropped-written", "a.conf", "upload"):
        (content / name).write_text("own")
    (content / "deleted").unlink()
    inode = (content / "updated").stat().st_ino
    second = {"updated": "2", "written": "1", "both": "2", "deleted": "1", "a.conf": "2"}
    assert deploy(tmp_path, second) == ([CONTENT / "both"], [CONTENT / "a.conf"])
    own = dict.fromkeys(("written", "both", "dropped-written", "upload"), "own")
    assert read(content) == own | {"updated": "2", "a.conf": "2"}
    # A colleague's checkout lacks what Git ignores, such as a key or the first uploads.
    saved = {Path(name).stem: text for name, text in read(tmp_path / "replaced").items()}
    assert saved == {"a.conf": "own", "dropped": "1"}
    assert (content / "updated").stat().st_ino == inode  # A running pod may have it mounted.
    assert (content / "updated").stat().st_mode & 0o777 == 0o640

    (content / "a.conf").write_text("own")
    assert deploy(tmp_path, second, "worker") == ([], [])
    assert read(content) == own | {"updated": "2", "a.conf": "own"}


@pytest.mark.parametrize("updated", ["web", "migrate"])
def test_a_failed_update_can_be_undone_in_a_shared_volume(tmp_path: Path, updated: str) -> None:
    """A removed file counted as deleted by a pod, and `web` kept the code of a failed migration."""
    first = {"changed": "1", "removed": "1"}
    for source in ("web", "worker", "migrate"):
        deploy(tmp_path, first, source)
    assert merging.has_version(tmp_path, "web", str(first))
    deploy(tmp_path, {"changed": "2"}, updated)
    assert not merging.has_version(tmp_path, "web", str(first))
    deploy(tmp_path, first)
    assert read(tmp_path / "content") == first


def test_without_its_record_a_volume_loses_nothing(tmp_path: Path) -> None:
    deploy(tmp_path, {"db": "1", "other": "1"})
    (tmp_path / "record.json").write_text("{")
    deploy(tmp_path, {"db": "2"})
    assert read(tmp_path / "content") == {"db": "1", "other": "1"}


def test_links_in_a_volume_are_not_followed(tmp_path: Path) -> None:
    volume, outside = tmp_path / "volume", tmp_path / "outside"
    (volume / "content").mkdir(parents=True)
    outside.mkdir()
    (outside / "a.conf").write_text("")
    (volume / "content/directory").symlink_to(outside)
    (volume / "content/a.conf").symlink_to(outside / "a.conf")
    assert len(deploy(volume, {"directory/a.conf": "1", "a.conf": "1"}).kept) == 2
    assert read(outside) == {"a.conf": ""}


def test_the_files_of_an_image_keep_their_links(tmp_path: Path) -> None:
    volume, image = tmp_path / "volume", tmp_path / "image"
    volume.mkdir()
    (image / "lib").mkdir(parents=True)
    (image / "current").symlink_to("lib")
    for version in "12":
        (image / "lib/code").write_text(version)
        items = merging.items_below(image, CONTENT)
        merging.merge(volume, "web", version, items, (os.getuid(), os.getgid()))
        assert read(volume / "content/current") == {"code": version}


def test_a_running_container_cannot_redirect_the_copy_of_its_files(tmp_path: Path) -> None:
    """A file that became a link after it was listed gave the volume a file of the node."""
    image, outside = tmp_path / "image", tmp_path / "outside"
    image.mkdir()
    (image / "code").write_text("own")
    outside.write_text("of the node")
    contents = []
    for item in merging.items_below(image, CONTENT):
        if item.open:
            (image / "code").unlink()
            (image / "code").symlink_to(outside)
            with item.open() as stream:
                contents.append(stream.read())
    assert contents == [b"own"]


def test_files_keep_the_user_to_whom_the_image_has_given_them(tmp_path: Path) -> None:
    """They went to the container's user, root, so Apache's workers could write to none."""
    volume, image = tmp_path / "volume", tmp_path / "image"
    volume.mkdir()
    (image / "storage").mkdir(parents=True)
    os.chown(image / "storage", uid := os.getuid() or 33, -1)
    items = {item.path: item.owner for item in merging.items_below(image, CONTENT)}
    assert items[CONTENT / "storage"] == (uid, os.getgid())
    merging.merge(volume, "web", "1", merging.items_below(image, CONTENT), (0, 0))
    assert (volume / "content/storage").stat().st_uid == uid


def test_a_huge_file_of_a_pod_is_neither_read_nor_saved(tmp_path: Path) -> None:
    """A sparse file of any size was hashed, and then copied to `replaced`."""
    deploy(tmp_path, {"a.conf": "1", "dropped": "1"})
    for name in ("a.conf", "dropped"):
        os.truncate(tmp_path / "content" / name, 1 << 25)
    assert deploy(tmp_path, {"a.conf": "2"}) == ([CONTENT / "a.conf"], [])
    assert [file.stat().st_size for file in (tmp_path / "content").iterdir()] == [1 << 25] * 2


def test_a_large_file_that_a_source_has_delivered_is_still_updated(tmp_path: Path) -> None:
    deploy(tmp_path, dict.fromkeys(("updated", "dropped"), "1" * (5 << 20)))
    assert deploy(tmp_path, {"updated": "2"}) == ([], [])
    assert read(tmp_path / "content") == {"updated": "2"}
