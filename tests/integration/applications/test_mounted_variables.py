"""Secrets and configs whose content is a variable."""

from __future__ import annotations

import json
from base64 import b64decode
from typing import TYPE_CHECKING

from tests.integration.applications.test_loading import deploy

if TYPE_CHECKING:
    from pathlib import Path

    import pytest

COMPOSE = """
name: shop
services: {web: {image: app, secrets: [token], configs: [token]}}
secrets: {token: {environment: TOKEN}}
configs: {token: {environment: TOKEN}}
"""


def test_a_config_and_a_secret_get_the_value_of_their_variable(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A config was rejected with "TOKEN is not set", because the loader prints no content."""
    monkeypatch.chdir(tmp_path)
    assert "token.environment: TOKEN is not set" in deploy({"compose.yaml": COMPOSE}).stderr
    done = deploy({".env": "TOKEN='a$$b'"})
    assert done.returncode == 0, done.stderr
    (secret,) = (obj for obj in json.loads(done.stdout)["items"] if obj["kind"] == "Secret")
    assert list(map(b64decode, secret["data"].values())) == [b"a$$b"] * 2
