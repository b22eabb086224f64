"""The file in which `decube login` keeps its tokens."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import pytest

from decube.client.tokens import save_token, user_token_file
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from pathlib import Path


def test_a_write_that_the_disk_fails_keeps_the_tokens_and_leaves_no_copy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The file was replaced without a sync, so a power loss could empty it."""

    def fail(_: int) -> None:
        raise OSError("input/output error")

    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    save_token("https://one", "first")
    file = user_token_file()
    before = file.read_bytes()
    monkeypatch.setattr(os, "fsync", fail)
    with pytest.raises(Invalid, match="cannot write"):
        save_token("https://two", "second")
    assert file.read_bytes() == before
    assert list(file.parent.iterdir()) == [file]
