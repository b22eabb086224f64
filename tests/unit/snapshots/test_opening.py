"""The settings of snapshots are applied to their location."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pyrage
import pytest

from decube.archives.encryption import Recipients
from decube.archives.location.bucket import BucketLocation
from decube.archives.settings import identity_matches_recipients
from decube.config.load import load
from decube.config.sections.snapshot import SnapshotSettings
from decube.snapshots.locations import open_configured_location

if TYPE_CHECKING:
    from pathlib import Path


@pytest.mark.parametrize("allowed", [True, False])
def test_the_setting_allows_the_metadata_service(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, allowed: bool
) -> None:
    """The location is only opened here: no request is made."""
    monkeypatch.setenv("HOME", str(tmp_path))
    for name in ("GCE_METADATA_HOST", "GCE_METADATA_IP", "GOOGLE_APPLICATION_CREDENTIALS"):
        monkeypatch.delenv(name, raising=False)
    settings = SnapshotSettings(location="gs://backups", metadata_credentials=allowed)
    location, _ = open_configured_location(settings, tmp_path)
    assert isinstance(location, BucketLocation)
    assert (location.auth_error is None) == allowed


def test_a_key_file_that_belongs_to_no_recipient_is_found(tmp_path: Path) -> None:
    """The mistake was only visible when a snapshot had to be restored."""
    own, other = (pyrage.x25519.Identity.generate() for _ in range(2))
    file = tmp_path / "key"
    file.write_text(str(own))
    assert identity_matches_recipients(Recipients.parse([str(own.to_public())]), str(file))
    assert not identity_matches_recipients(Recipients.parse([str(other.to_public())]), str(file))
    assert identity_matches_recipients(Recipients.parse([str(other.to_public())]), "")


@pytest.mark.parametrize(
    ("mode", "url", "has_keyring", "is_encrypted"),
    [
        ("auto", "s3://backups", True, True),
        ("auto", "s3://backups", False, False),
        ("auto", "/mnt/backups", True, False),
        ("always", "/mnt/backups", False, True),
        ("never", "s3://backups", True, False),
    ],
)
def test_when_the_cluster_secret_encrypts(
    mode: str, url: str, *, has_keyring: bool, is_encrypted: bool
) -> None:
    encryption = load(
        flags=[("snapshot.encryption.mode", mode, "--set")]
    ).settings.snapshot.encryption
    assert encryption.uses_cluster_secret(url, has_keyring=has_keyring) is is_encrypted
