"""The directories of a restore without a server."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from decube.cli.snapshots.directories import creating_target
from decube.cli.snapshots.options import OfflineOptions
from decube.kit.errors import Exhausted


@pytest.mark.parametrize("code", [errno.ENOSPC, errno.EDQUOT])
def test_a_data_directory_without_space_is_exhausted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    """A full quota was `Unavailable`, whose hint asks whether the server is running."""

    def fail(*_: object, **__: object) -> None:
        raise OSError(code, os.strerror(code))

    options = OfflineOptions(data_dir=tmp_path / "data")
    monkeypatch.setattr(Path, "mkdir", fail)
    with pytest.raises(Exhausted, match="cannot use the data directory"), creating_target(options):
        pass
