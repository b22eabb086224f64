"""The credentials of `decube backups location set`, as people have saved them."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.archives.location.variables import select_variables, validate_variables
from decube.cli.backups.credentials import collect_credentials, read_environment
from decube.kit.errors import Invalid
from decube.snapshots.location_record import new_spec

if TYPE_CHECKING:
    from pathlib import Path

URL = "s3://backups/prod"
KEYS = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "hunter2"}
PROFILE = "[default]\naws_access_key_id = id\naws_secret_access_key = hunter2\n"


@pytest.mark.parametrize(
    "content",
    [
        b"# bucket\nAWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=hunter2 \nOTHER=x",
        b"\xef\xbb\xbfexport AWS_ACCESS_KEY_ID='id'\r\nAWS_SECRET_ACCESS_KEY=\"hunter2\"\r\n",
        PROFILE.encode("utf-16"),
        b'$env:AWS_ACCESS_KEY_ID = "id" # of backups\nset AWS_SECRET_ACCESS_KEY=hunter2 # 2026',
        b"\xef\xbb\xbfAccess key ID,Secret access key\r\nid,hunter2\r\n",
        b"User name;Password;Access key ID;Secret access key\nbackup;;id;hunter2\n;;;\n",
        b'{"AccessKey": {"UserName": "a", "AccessKeyId": "id", "SecretAccessKey": "hunter2"}}',
        b'{"url":"http://minio:9001/api","accessKey":"id","secretKey":"hunter2","api":"s3v4"}',
    ],
)
def test_each_form_of_a_file_gives_the_same_keys(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, content: bytes
) -> None:
    monkeypatch.setattr("os.environ", {"AWS_SESSION_TOKEN": "of other keys"})
    (file := tmp_path / "bucket.env").write_bytes(content)
    assert collect_credentials(URL, file).variables == KEYS


def test_the_endpoint_of_a_file_precedes_that_of_the_environment(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("os.environ", {"AWS_ENDPOINT_URL_S3": "https://other.example.com"})
    remote = "[b2]\naccess_key_id = id\nsecret_access_key = hunter2\nendpoint = s3.example.com\n"
    (file := tmp_path / "rclone.conf").write_text(remote)
    endpoint = {"AWS_ENDPOINT_URL": "https://s3.example.com"}
    assert collect_credentials(URL, file).variables == KEYS | endpoint


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (PROFILE + PROFILE.replace("default", "other"), "several profiles"),
        ("Access key ID,Secret access key\na,hunter2\nb,hunter2", "one row"),
        ('{"secretKey": "hunter2"', "line 1 is not valid JSON"),
        ("AWS_ACCESS_KEY_ID=\nAWS_SECRET_ACCESS_KEY=hunter2", "lacks AWS_ACCESS_KEY_ID"),
    ],
)
def test_an_unclear_file_is_rejected(tmp_path: Path, content: str, reason: str) -> None:
    (file := tmp_path / "keys").write_text(content)
    with pytest.raises(Invalid, match=reason) as caught:
        collect_credentials(URL, file)
    assert "hunter2" not in caught.value.message


def test_a_profile_has_its_region_and_endpoint(tmp_path: Path) -> None:
    """Its keys were tried at Amazon, in us-east-1."""
    (folder := tmp_path / ".aws").mkdir()
    (folder / "credentials").write_text(PROFILE.replace("default", "r2"))
    (folder / "config").write_text("[profile r2]\nregion = auto\nendpoint_url = https://r2.test\n")
    access = read_environment(URL, {"HOME": str(tmp_path), "AWS_PROFILE": "r2"})
    assert access is not None
    assert access.variables == KEYS | {"AWS_REGION": "auto", "AWS_ENDPOINT_URL": "https://r2.test"}


def test_a_profile_is_used_only_if_it_is_named(tmp_path: Path) -> None:
    (file := tmp_path / "credentials").write_text(PROFILE)
    environment = {"AWS_SHARED_CREDENTIALS_FILE": str(file), "HOME": str(tmp_path)}
    assert read_environment(URL, environment) is None
    named = read_environment(URL, environment | {"AWS_PROFILE": "default"})
    assert named is not None
    assert named.variables == KEYS


@pytest.mark.parametrize(
    "variables",
    [
        {"AWS_ACCESS_KEY_ID": "hunter2"},
        KEYS | {"AWS_SHARED_CREDENTIALS_FILE": "/hunter2"},
        KEYS | {"AWS_ENDPOINT_URL": "https://user:hunter2@s3.example.com"},
        KEYS | {"AWS_REGION": "a\nhunter2"},
    ],
)
def test_unusable_variables_are_rejected_without_their_values(variables: dict[str, str]) -> None:
    with pytest.raises(Invalid) as caught:
        validate_variables(URL, variables, with_credentials=True)
    assert "hunter2" not in caught.value.message


@pytest.mark.parametrize("url", ["backups", "s3://", "s3://id:hunter2@backups", "ftp://host/a"])
def test_a_wrong_location_is_rejected(url: str) -> None:
    with pytest.raises(Invalid) as caught:
        new_spec(url, {}, "stored")
    assert "hunter2" not in caught.value.message


@pytest.mark.parametrize(
    ("url", "variables"),
    [
        ("az://backups", {"AZURE_STORAGE_ACCOUNT_NAME": "a", "AZURE_STORAGE_ACCOUNT_KEY": "YQ=="}),
        ("az://backups", {"AZURE_STORAGE_ACCOUNT_NAME": "a", "AZURE_STORAGE_SAS_TOKEN": "sv=1"}),
        (URL, KEYS | {"AWS_ENDPOINT_URL": "http://127.0.0.1:1"}),
    ],
)
def test_stored_variables_alone_open_a_bucket(url: str, variables: dict[str, str]) -> None:
    spec = new_spec(url, select_variables(url, variables), "stored")
    assert getattr(spec.open(metadata_setting=False), "auth_error", "missing") is None
