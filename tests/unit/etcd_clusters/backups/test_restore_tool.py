"""The search for the `etcdutl` that fits an etcd."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.etcd_clusters.backups.restore_tool import RestoreTool

if TYPE_CHECKING:
    from pathlib import Path

    import pytest


def test_an_unusable_tool_does_not_hide_one_later_in_path(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The broken script of a virtual environment left all backups unverified."""
    for name, script in {
        "first/etcd": "echo etcd Version: 3.5.1",
        "first/etcdutl": "exit 1",
        "second/etcdutl": "echo etcdutl version: 3.7.1",
        "third/etcdutl": "echo etcdutl version: 3.5.9",
    }.items():
        program = tmp_path / name
        program.parent.mkdir(exist_ok=True)
        program.write_text(f"#!/bin/sh\n{script}\n")
        program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}/first:{tmp_path}/second:{tmp_path}/third")
    assert RestoreTool.find(tmp_path / "first/etcd").program == tmp_path / "third/etcdutl"
