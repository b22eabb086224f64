"""One PostgreSQL for the tests of a module that do not disturb it."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.store.postgres import quick_postgres

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tools.postgres import Postgres


@pytest.fixture(scope="module")
def running() -> Iterator[Postgres]:
    with quick_postgres() as server:
        yield server


@pytest.fixture
def postgres(running: Postgres) -> Postgres:
    """Return the server, without a store."""
    running.reset_database()
    return running
