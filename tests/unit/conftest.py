"""Keeps the commands that unit tests run in their own process from the developer's logins."""

from __future__ import annotations

import pytest


@pytest.fixture(autouse=True)
def _no_logins(monkeypatch: pytest.MonkeyPatch) -> None:
    """Tokens are saved by address, so a test's server on the same port would receive one."""
    monkeypatch.setenv("XDG_CONFIG_HOME", "/dev/null/config")  # Nobody can write there, either.
