"""Parsing of locations that users enter."""

from __future__ import annotations

import pytest
from tests.support.store.snapshots import SNAPSHOT_ID

from decube.kit.errors import Invalid
from decube.snapshots.locations import SnapshotUrl, open_location, parse_snapshot_url

ID = SNAPSHOT_ID


@pytest.mark.parametrize(
    ("text", "location", "snapshot_id"),
    [
        ("/srv/backups", "/srv/backups", ""),
        ("/srv/backups/", "/srv/backups", ""),
        ("/srv/backups/snapshots", "/srv/backups", ""),
        (f"/srv/backups/{ID}", "/srv/backups", ID),
        (f"/srv/backups/snapshots/{ID}/", "/srv/backups", ID),
        ("/snapshots", "/", ""),
        ("snapshots", ".", ""),
        (f"snapshots/{ID}", ".", ID),
        (ID, ".", ID),
        ("s3://bucket", "s3://bucket", ""),
        ("s3://bucket/a/b", "s3://bucket/a/b", ""),
        ("s3://bucket/a/snapshots", "s3://bucket/a", ""),
        (f"s3://bucket/snapshots/{ID}", "s3://bucket", ID),
        ("s3://snapshots", "s3://snapshots", ""),
        (f"s3://snapshots/{ID}", "s3://snapshots", ID),
        ("./s3:/backups", "./s3:/backups", ""),
        ("/srv/2026-11:daily", "/srv/2026-11:daily", ""),
        ("backups:daily", "backups:daily", ""),
    ],
)
def test_a_place_is_a_location_or_one_snapshot_in_it(
    text: str, location: str, snapshot_id: str
) -> None:
    assert parse_snapshot_url(text) == SnapshotUrl(location, snapshot_id)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("ftp://host/path", "neither a directory nor s3://"),
        ("s3:///prefix", "neither a directory nor s3://"),
        ("s3://", "neither a directory nor s3://"),
        ("gs://", "neither a directory nor s3://"),
        ("az:", "neither a directory nor s3://"),
        ("s3:/bucket/prefix", "neither a directory nor s3://"),
        ("s3:bucket", "neither a directory nor s3://"),
        ("S3://bucket", "neither a directory nor s3://"),
        (f"s3://{ID}", "neither a directory nor s3://"),
        ("s3:///snapshots", "neither a directory nor s3://"),
        ("file:/srv/backups", "neither a directory nor s3://"),
        ("https://key:secret@minio/bucket", "neither a directory nor s3://"),
        ("s3:/key:secret@bucket", "neither a directory nor s3://"),
        ("s3://key:secret@bucket", "only a scheme, a bucket and a prefix"),
        ("s3://bucket/prefix?region=x", "only a scheme, a bucket and a prefix"),
        (f"/srv/{ID}", "ends with the id of a snapshot"),
    ],
)
def test_an_invalid_location_is_rejected_without_showing_secrets(text: str, expected: str) -> None:
    with pytest.raises(Invalid, match=expected) as rejected:
        open_location(text, {})
    assert "secret" not in rejected.value.message


def test_a_tilde_is_replaced_with_the_home_directory() -> None:
    assert "~" not in open_location("~/backups", {}).url
