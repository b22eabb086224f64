"""A server with the orchestrator, and a command line that calls it."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.cli import InnerCli
from tests.support.orchestrator.server import Orchestrator

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    """Start one server for all tests of a module."""
    with Orchestrator(tmp_path_factory.mktemp("orchestrator")) as opened:
        opened.ensure_started()
        yield opened


@pytest.fixture
def cli(server: Orchestrator) -> InnerCli:
    """Return a command line that calls the module's server."""
    return InnerCli({"DECUBE_ADDRESS": server.rest_address})
