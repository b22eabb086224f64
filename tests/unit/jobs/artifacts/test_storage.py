"""Reading files of runs that are on other servers."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.archives.location.directory import DirectoryLocation
from decube.archives.location.distributed import DistributedLocation
from decube.jobs.artifacts.storage import FileStorage
from decube.kit.errors import NotFound

if TYPE_CHECKING:
    from pathlib import Path


async def test_a_file_that_no_living_server_has_is_not_called_gone(tmp_path: Path) -> None:
    """A step failed with "the file is not stored any more" while its server was only down."""
    files = FileStorage(DistributedLocation(DirectoryLocation(tmp_path), tuple), 100)
    with pytest.raises(NotFound, match="on a server that is down"):
        await anext(files.read("1", "0" * 64, 0, 1))
