"""`fileKeyRef` reads the kubelet's format, and only from its volume."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import pytest

from decube.agent.references import PodConfigError
from decube.agent.runtime.env_files import read_env_file_value

if TYPE_CHECKING:
    from pathlib import Path


def read(volume: Path, path: str = "env", *, optional: bool = True) -> str | None:
    return read_env_file_value(
        volume, {"volumeName": "data", "path": path, "key": "A", "optional": optional}
    )


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("A='one'", "one"),
        ("# A='no'\r\n\r\n  A='$B \\n #' # comment\r\nA='second'\r\n", "$B \\n #"),
        ("B='x\nA=y'\nA='two\nlines'\n", "two\nlines"),
        ("A= 'one'", None),
        ("A=''", None),
        ("B='one'", None),
    ],
)
def test_values_are_quoted_and_literal(tmp_path: Path, text: str, value: str | None) -> None:
    (tmp_path / "env").write_text(text)
    assert read(tmp_path) == value


@pytest.mark.parametrize("line", ["A=one", "A ='one'", "A='one", "A='one' two", "A", "='one'"])
def test_an_error_names_its_line(tmp_path: Path, line: str) -> None:
    (tmp_path / "env").write_text(f"# comment\n{line}\n")
    with pytest.raises(PodConfigError, match="line 2 is not like NAME='value'"):
        read(tmp_path)


def test_only_regular_files_in_the_volume_are_read(tmp_path: Path) -> None:
    volume = tmp_path / "volume"
    volume.mkdir()
    for directory in (tmp_path, volume):
        (directory / "env").write_text("A='one'")
    (volume / "inside").symlink_to("env")
    (volume / "outside").symlink_to(tmp_path)
    os.mkfifo(volume / "pipe")
    assert read(volume, "inside") == "one"
    assert read(volume, "outside/env") is None
    with pytest.raises(PodConfigError, match="not a regular file"):
        read(volume, "pipe")
    with pytest.raises(PodConfigError, match='key "A" not found in file "absent" of volume data'):
        read(volume, "absent", optional=False)
