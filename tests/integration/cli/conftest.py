"""A server with access control, and a user who has logged in to it."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.node import NodeProcess
from tests.support.users import logged_in, role_of, turn_on_access_control
lazy from tests.support.cli import InnerCli

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    """Start one server for all tests of a module."""
    with NodeProcess(tmp_path_factory.mktemp("node")) as process:
        process.ensure_started()
        turn_on_access_control(process)
        yield process


@pytest.fixture(scope="module")
def cli(running: NodeProcess, request: pytest.FixtureRequest) -> InnerCli:
    """Return a user of this server, with the role `edit` or that of the module's mark `role`."""
    return logged_in(running, role_of(request))
