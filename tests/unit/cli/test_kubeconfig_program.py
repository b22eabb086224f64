"""The program that a kubeconfig starts for its credentials."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

from decube.cli.orchestrator.kubeconfig import _program
from decube.kit.release import MANIFEST

if TYPE_CHECKING:
    from pathlib import Path

    import pytest


def test_an_unpacked_release_names_its_command(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It named the script that its Python runs, which kubectl cannot execute."""
    (tmp_path / MANIFEST).parent.mkdir(parents=True, exist_ok=True)
    (tmp_path / MANIFEST).touch()
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(sys, "prefix", str(tmp_path / "python"))
    monkeypatch.setattr(sys, "argv", [str(tmp_path / "python/bin/decube")])
    assert _program() == str(tmp_path / "bin/decube")
