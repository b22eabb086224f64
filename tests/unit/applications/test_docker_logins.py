"""`decube deploy` finds the login to a registry where Docker does."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest

from decube.cli.applications.docker_logins import read_login
from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from pathlib import Path

HELPER = """#!/bin/sh
read -r key
case $key in
  https://index.docker.io/v1/) echo '{"Username": "a", "Secret": "b"}';;
  token.example) echo '{"Username": "<token>", "Secret": "t"}';;
  locked.example) exit 1;;
  *) echo credentials not found in native keychain; exit 1;;
esac
"""


@pytest.fixture
def config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    (helper := tmp_path / "docker-credential-test").write_text(HELPER)
    helper.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    return tmp_path / "config.json"


def test_only_the_entry_of_the_registry_is_read(config: Path) -> None:
    assert read_login("docker.io") is None
    auths = {"https://index.docker.io/v1/": {"auth": "hub"}, "a.example:5000": {"auth": "a"}}
    config.write_text(json.dumps({"auths": auths}))
    assert read_login("docker.io") == {"auth": "hub"}
    assert read_login("a.example:5000") == {"auth": "a"}
    assert read_login("a.example") is None


def test_credential_helpers_are_asked(config: Path) -> None:
    config.write_text(json.dumps({"credsStore": "test", "credHelpers": {"b.example": "absent"}}))
    assert read_login("docker.io") == {"auth": "YTpi"}
    assert read_login("token.example") == {"identitytoken": "t"}
    assert read_login("other.example") is None
    with pytest.raises(DecubeError, match="docker-credential-test has failed"):
        read_login("locked.example")
    with pytest.raises(DecubeError, match="cannot run docker-credential-absent"):
        read_login("b.example")
