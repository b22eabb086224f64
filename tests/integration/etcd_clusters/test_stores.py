"""Backups in buckets, and the errors of locations that cannot be reached."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.clouds.s3 import BUCKET
from tests.support.etcd.backups import CA_HASH, backups_in, create, database, e2d_file, sent

from decube.archives.location import bucket
from decube.kit.errors import DecubeError, Invalid, Unauthenticated, Unavailable

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.clouds.s3 import S3Server

DATABASE = database(2100)
SPACES = f"https://nyc3.digitaloceanspaces.com/{BUCKET}"
SETTINGS: dict[str, dict[str, str]] = {
    "location": {"location": f"s3://{BUCKET}/clusters/a"},
    "e2d's file": {"file": f"s3://{BUCKET}/clusters/etcd.snapshot"},
    "e2d's file in the bucket itself": {"file": f"s3://{BUCKET}"},
    "a Space": {"file": f"{SPACES}/clusters/etcd.snapshot"},
}


@pytest.fixture(params=SETTINGS)
def settings(request: pytest.FixtureRequest) -> dict[str, str]:
    return SETTINGS[request.param]


async def test_backups_in_a_bucket_are_created_fetched_and_deleted(
    s3: S3Server, tmp_path: Path, settings: dict[str, str]
) -> None:
    backups = backups_in(tmp_path / "data", CA_HASH, **settings, encryption=True, retention_count=1)
    assert await backups.newest() is None
    first = await create(backups, DATABASE)
    second = await create(backups, DATABASE)
    assert [found.id for found in await backups.list()] == [second.id, first.id]
    await backups.fetch(second, tmp_path / "file")
    assert (tmp_path / "file").read_bytes() == sent(DATABASE)
    assert await backups.prune() == 1
    assert await backups.newest() == second
    assert all(second.id in key for key in s3.object_keys())


async def test_a_snapshot_of_e2d_in_a_bucket_is_read(s3: S3Server, tmp_path: Path) -> None:
    content = e2d_file(DATABASE, compressed=True, key=CA_HASH)
    s3.client().put_object(Bucket=BUCKET, Key="etcd.snapshot", Body=content)
    backups = backups_in(tmp_path / "data", CA_HASH, file=f"s3://{BUCKET}")
    newest = await backups.newest()
    assert newest is not None
    assert newest.id == "e2d"
    await backups.fetch(newest, tmp_path / "file")
    assert (tmp_path / "file").read_bytes() == sent(DATABASE)


async def test_the_keys_of_spaces_come_first(
    s3: S3Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """e2d has its own variables for Spaces, next to those of AWS for the discovery."""
    environment = s3.environment
    monkeypatch.setenv("SPACES_ACCESS_KEY", environment["AWS_ACCESS_KEY_ID"])
    monkeypatch.setenv("SPACES_SECRET_KEY", environment["AWS_SECRET_ACCESS_KEY"])
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.delenv(name)
    backups = backups_in(tmp_path, location=SPACES)
    created = await create(backups, DATABASE)
    await backups.fetch(created, tmp_path / "file")
    assert (tmp_path / "file").read_bytes() == sent(DATABASE)


async def expect(kind: type[DecubeError], text: str, directory: Path, **settings: str) -> None:
    """Check that all calls fail with an error that names its cause."""
    backups = backups_in(directory, **settings)
    for call in (backups.list, backups.newest, backups.prune):
        with pytest.raises(kind, match=text):
            await call()
    with pytest.raises(kind, match=text):
        await create(backups, DATABASE)


async def test_no_error_of_a_bucket_looks_like_one_without_backups(
    s3: S3Server, tmp_path: Path, settings: dict[str, str]
) -> None:
    """A cluster whose disks are all empty would start without its data."""
    elsewhere = {name: url.replace(BUCKET, "absent") for name, url in settings.items()}
    await expect(Invalid, "there is no such bucket", tmp_path, **elsewhere)
    s3.require_keys(required=True)
    await expect(Unauthenticated, "the access key is not known", tmp_path, **settings)


async def test_an_unreachable_bucket_is_unavailable(
    s3: S3Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert s3
    monkeypatch.setenv("AWS_ENDPOINT_URL", "http://127.0.0.1:9")
    monkeypatch.setattr("decube.archives.location.s3.RETRIES_MAX", 0)
    monkeypatch.setattr(
        "decube.archives.location.bucket.REQUEST_LIMITS", bucket.RequestLimits(5, 5, 5, 0)
    )
    await expect(Unavailable, "no response from", tmp_path, location=f"s3://{BUCKET}")
