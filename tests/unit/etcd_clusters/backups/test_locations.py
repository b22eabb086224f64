"""Locations and e2d's URLs. Nothing here makes a request."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.no_metadata import NO_METADATA

from decube.archives.location.bucket import BucketLocation
from decube.etcd_clusters.backups.locations import open_locations, parse_file_url
from decube.etcd_clusters.backups.settings import BackupSettings
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from pathlib import Path

SPACES = "https://nyc3.digitaloceanspaces.com"


@pytest.mark.parametrize(
    ("url", "location", "key"),
    [
        ("file:///srv/etcd.snapshot", "/srv", "etcd.snapshot"),
        ("file://data/etcd.snapshot", "data", "etcd.snapshot"),
        ("file:///srv/with%20space/x", "/srv/with space", "x"),
        ("s3://bucket", "s3://bucket", "etcd.snapshot"),
        ("s3://bucket/", "s3://bucket", "etcd.snapshot"),
        ("s3://bucket/snapshot.tar.gz", "s3://bucket", "snapshot.tar.gz"),
        ("s3://bucket/a/b/snapshot.gz", "s3://bucket/a/b", "snapshot.gz"),
        (f"{SPACES}/bucket", f"{SPACES}/bucket", "etcd.snapshot"),
        (f"{SPACES}/bucket/a/snapshot.gz", f"{SPACES}/bucket/a", "snapshot.gz"),
    ],
)
def test_urls_of_e2d_are_divided(url: str, location: str, key: str) -> None:
    assert parse_file_url(url) == (location, key)


@pytest.mark.parametrize(
    "url",
    [
        "",
        "/srv/etcd.snapshot",
        "file://",
        "s3:///key",
        SPACES,
        "https://example.com/bucket",
        "gs://b",
    ],
)
def test_other_urls_are_rejected(url: str, tmp_path: Path) -> None:
    with pytest.raises(Invalid):
        parse_file_url(url)
    if url:
        with pytest.raises(Invalid, match=r"^snapshot\.file: ") as caught:
            open_locations(BackupSettings(file=url), tmp_path, NO_METADATA)
        assert caught.value.field == "snapshot.file"


def test_a_space_without_keys_names_the_variables(tmp_path: Path) -> None:
    environment = {**NO_METADATA, "HOME": str(tmp_path)}
    location = open_locations(
        BackupSettings(location=f"{SPACES}/b"), tmp_path, environment
    ).location
    assert isinstance(location, BucketLocation)
    assert location.auth_error is not None
    assert "set SPACES_ACCESS_KEY and SPACES_SECRET_KEY" in location.auth_error.message


def test_missing_credentials_name_the_setting_of_clusters(tmp_path: Path) -> None:
    settings = BackupSettings(location="s3://bucket")
    location = open_locations(settings, tmp_path, {"HOME": str(tmp_path)}).location
    assert isinstance(location, BucketLocation)
    assert location.auth_error is not None
    assert "snapshot.metadataCredentials" in location.auth_error.message
