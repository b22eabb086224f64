"""Confirmation of commands that delete or replace data."""

from __future__ import annotations

import pytest

from decube.cli.terminal.confirmation import confirm
from decube.kit.errors import Invalid


def test_without_standard_input_the_option_yes_is_required(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", None)
    with pytest.raises(Invalid, match="--yes is required to delete it"):
        confirm("delete it", yes=False)
    confirm("delete it", yes=True)
