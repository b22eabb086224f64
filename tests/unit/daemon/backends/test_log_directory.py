"""Offline commands find the log of a store below a given directory."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.daemon.backends.stores import find_log_directory
from decube.kit.errors import NotFound

if TYPE_CHECKING:
    from pathlib import Path


def test_a_log_is_found_by_its_directory_or_the_data_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    log = tmp_path / "node" / "etcd" / "wal"
    log.mkdir(parents=True)
    (log / "audit.log").touch()
    with pytest.raises(NotFound, match="there is no log of a store in"):
        find_log_directory(log)
    (log / "00000000000000000001.log").touch()
    home = type(tmp_path)("~")
    for given in (log, tmp_path / "node", home / "node", home / "node" / "etcd" / "wal"):
        assert find_log_directory(given) == log
