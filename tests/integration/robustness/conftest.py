"""Histories of new stores, whose servers stop at the end of the test."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.etcd.robustness import Trials

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.node import ServerProcess


@pytest.fixture
def trials(tmp_path: Path, servers: list[ServerProcess]) -> Trials:
    """Return an object that makes and validates histories."""
    return Trials(tmp_path, servers)
