"""A server with the orchestrator, and a user who has logged in to it."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import logged_in, role_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.cli import InnerCli


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    """Start one server for all tests of a module."""
    with Orchestrator(tmp_path_factory.mktemp("orchestrator")) as opened:
        opened.ensure_started()
        yield opened


@pytest.fixture
def cli(server: Orchestrator, request: pytest.FixtureRequest) -> InnerCli:
    """Return a user of the module's server, with the role `edit` or that of the mark `role`."""
    return logged_in(server, role_of(request))
