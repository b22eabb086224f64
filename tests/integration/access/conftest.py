"""A user with an own configuration directory."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.cli import Cli

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.node import NodeProcess


@pytest.fixture
def decube(node: NodeProcess, tmp_path: Path) -> Cli:
    """Return the command line for the node, without a token."""
    return Cli(
        {"DECUBE_ADDRESS": node.rest_address, "XDG_CONFIG_HOME": str(tmp_path / "config")},
        reason="the tests begin before access control is on",
    )
