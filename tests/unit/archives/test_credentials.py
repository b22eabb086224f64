"""Sources of a bucket's credentials, and the permission to use the cloud's metadata service."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.archives.location.credentials import (
    allows_metadata_credentials,
    aws_keys_loader,
    missing_credentials_error,
)
from decube.archives.location.factory import open_location
from decube.kit.errors import Unauthenticated

if TYPE_CHECKING:
    from pathlib import Path

SCHEMES = ("s3", "gs", "az")
CREDENTIALS = (
    ("s3", {"AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b"}),
    ("s3", {"AWS_WEB_IDENTITY_TOKEN_FILE": "/token", "AWS_ROLE_ARN": "arn"}),
    ("s3", {"AWS_CONTAINER_CREDENTIALS_RELATIVE_URI": "/v2/credentials"}),
    ("gs", {"GOOGLE_APPLICATION_CREDENTIALS": "/key.json"}),
    ("az", {"AZURE_STORAGE_ACCOUNT_KEY": "a"}),
    ("az", {"AZURE_CREDENTIAL_TYPE": "managed_identity"}),
)
INCOMPLETE = (
    ("s3", {"AWS_WEB_IDENTITY_TOKEN_FILE": "/token"}),
    ("s3", {"AWS_SKIP_SIGNATURE": "false"}),
    ("s3", {"AWS_ACCESS_KEY_ID": ""}),
    ("az", {"AZURE_CLIENT_ID": "a", "AZURE_TENANT_ID": "b"}),
    ("az", {"AZURE_CREDENTIAL_TYPE": "auto"}),
)


@pytest.mark.parametrize(("scheme", "environment"), CREDENTIALS)
def test_credentials_in_the_environment_are_enough(
    scheme: str, environment: dict[str, str]
) -> None:
    assert missing_credentials_error(scheme, "url", environment, metadata_allowed=False) is None


@pytest.mark.parametrize(("scheme", "environment"), [*((s, {}) for s in SCHEMES), *INCOMPLETE])
def test_the_metadata_service_needs_permission(scheme: str, environment: dict[str, str]) -> None:
    """Without credentials, obstore contacted 169.254.169.254 outside the cloud, too."""
    rejection = missing_credentials_error(scheme, "url", environment, metadata_allowed=False)
    assert rejection is not None
    assert "snapshot.metadata_credentials" in rejection.message
    assert missing_credentials_error(scheme, "url", environment, metadata_allowed=True) is None


@pytest.mark.parametrize(
    ("scheme", "variable"),
    [
        ("s3", "AWS_EC2_METADATA_SERVICE_ENDPOINT"),
        ("gs", "GCE_METADATA_HOST"),
        ("az", "IDENTITY_ENDPOINT"),
    ],
)
def test_a_variable_that_selects_the_metadata_service_allows_it(scheme: str, variable: str) -> None:
    environment = {variable: "127.0.0.1:9"}
    assert missing_credentials_error(scheme, "url", environment, metadata_allowed=False) is None


def test_the_switch_of_aws_disables_the_metadata_service_despite_the_setting() -> None:
    environment = {"AWS_EC2_METADATA_DISABLED": "true"}
    rejection = missing_credentials_error("s3", "url", environment, metadata_allowed=True)
    assert rejection is not None
    assert "AWS_EC2_METADATA_DISABLED" in rejection.message
    allowed = {"AWS_EC2_METADATA_DISABLED": "false"}
    assert missing_credentials_error("s3", "url", allowed, metadata_allowed=False) is None


@pytest.mark.parametrize("value", ["", "false", "0"])
def test_commands_without_settings_read_the_variable(value: str) -> None:
    name = "DECUBE_SNAPSHOT_METADATA_CREDENTIALS"
    assert allows_metadata_credentials({name: "true"})
    assert not allows_metadata_credentials({name: value})


async def test_a_bucket_without_credentials_rejects_every_operation() -> None:
    location = open_location("s3://backups/p", {"AWS_ENDPOINT_URL": "http://127.0.0.1:9"})
    with pytest.raises(Unauthenticated, match=r"no credentials for s3://backups/p"):
        await location.list_folders("snapshots")
    with pytest.raises(Unauthenticated, match=r"set AWS_ACCESS_KEY_ID"):
        await location.delete(["key"])


def test_keys_of_a_profile_are_read_each_time(tmp_path: Path) -> None:
    """Keys that a tool had renewed in the file were used only after a restart."""
    path = tmp_path / ".aws" / "credentials"
    path.parent.mkdir()
    text = "[default]\naws_access_key_id = {0}\naws_secret_access_key = {0}\n"
    path.write_text(text.format("old"))
    read = aws_keys_loader({"HOME": str(tmp_path)})
    assert read is not None
    assert read().access_key_id == "old"
    path.write_text(text.format("new"))
    assert read().access_key_id == "new"


def test_keys_come_from_the_selected_profile(tmp_path: Path) -> None:
    file = tmp_path / "credentials"
    file.write_text(
        "[default]\naws_access_key_id = A\naws_secret_access_key = B\n"
        "[other]\naws_access_key_id = C\naws_secret_access_key = D\naws_session_token = E\n"
    )
    environment = {"AWS_SHARED_CREDENTIALS_FILE": str(file)}
    role = {"AWS_CONTAINER_CREDENTIALS_RELATIVE_URI": "/v2"}
    keys = {"AWS_ACCESS_KEY_ID": "F", "AWS_SECRET_ACCESS_KEY": "G"}

    def read(**more: str) -> tuple[str, ...] | None:
        found = aws_keys_loader({**environment, **more})
        return found and found()

    assert read() == ("A", "B", "")
    assert read(AWS_PROFILE="other") == ("C", "D", "E")
    assert read(AWS_PROFILE="absent") is None
    assert read(**keys) == ("F", "G", "")
    assert read(**role) is None
    assert aws_keys_loader({"HOME": str(tmp_path)}) is None


def test_keys_may_be_in_the_configuration_of_aws(tmp_path: Path) -> None:
    """As for the AWS CLI. The keys of a profile with a role only serve to assume it."""
    keys = "aws_access_key_id = A\naws_secret_access_key = B\naws_security_token = C\n"
    text = f"[profile work]\n{keys}[default]\nrole_arn = r\n{keys}"
    (tmp_path / "aws").write_text(text, "utf-8-sig", newline="\r")
    environment = {"HOME": str(tmp_path), "AWS_CONFIG_FILE": "~/aws"}
    read = aws_keys_loader(environment | {"AWS_DEFAULT_PROFILE": "work"})
    assert read is not None
    assert read() == ("A", "B", "C")
    assert aws_keys_loader(environment) is None


def test_more_sources_of_keys_do_not_replace_those_in_use(tmp_path: Path) -> None:
    """Installations rely on the machine's role, and on the keys of the profile `default`."""
    (directory := tmp_path / ".aws").mkdir()
    (directory / "config").write_text("[default]\naws_access_key_id=A\naws_secret_access_key=B")
    environment = {"HOME": str(tmp_path)}
    assert aws_keys_loader(environment) is not None
    assert aws_keys_loader(environment | {"AWS_EC2_METADATA_DISABLED": "false"}) is None
    assert aws_keys_loader(environment, metadata_allowed=True) is None
    (directory / "config").rename(directory / "credentials")
    read = aws_keys_loader(environment | {"AWS_DEFAULT_PROFILE": "sso"}, metadata_allowed=True)
    assert read is not None
    assert read() == ("A", "B", "")
