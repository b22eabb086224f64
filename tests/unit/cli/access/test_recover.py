"""`decube access recover` without a server."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.cli.access.control import recover
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from pathlib import Path


def test_a_locked_out_owner_learns_how_to_name_the_data_directory(tmp_path: Path) -> None:
    """The message only named a socket in the usual directory, where no server had its data."""
    with pytest.raises(Unavailable, match=f"no server runs on {tmp_path}") as rejected:
        recover(data_dir=tmp_path)
    assert rejected.value.details["hint"] == "--data-dir selects another data directory"
