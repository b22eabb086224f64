"""Which manifest file wins, and what its errors tell the log and events."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.kit.errors import Invalid
from decube.orchestrator.manifests.applying import choose_newer_manifest_file
from decube.orchestrator.manifests.files import ManifestSourceFileInfo, read_manifest_file

if TYPE_CHECKING:
    from pathlib import Path


def test_a_syntax_error_does_not_quote_a_password(tmp_path: Path) -> None:
    file = tmp_path / "key.yaml"
    file.write_text("kind: Secret\nstringData:\n  password: *hunter2\n")
    with pytest.raises(Invalid, match=r"not valid YAML or JSON \(line 3") as raised:
        read_manifest_file(file, file.name, "one")
    assert "hunter2" not in raised.value.message


def test_an_old_copy_on_another_server_does_not_undo_a_change() -> None:
    old = ManifestSourceFileInfo("a:app.yaml", "2026-01-01T00:00:00.000000Z", "first")
    new = ManifestSourceFileInfo("b:app.yaml", "2026-01-02T00:00:00.000000Z", "second")
    assert choose_newer_manifest_file(old, stored=new) is None
    assert choose_newer_manifest_file(new, stored=old) == new
    assert choose_newer_manifest_file(new._replace(digest="first"), stored=old) == old
