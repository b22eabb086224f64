"""The authentication of one server, on a store in memory with a manual clock."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.access.authentication import Server, authenticating
from tests.support.store.backends import embedded

if TYPE_CHECKING:
    from collections.abc import AsyncIterator


@pytest.fixture
async def server() -> AsyncIterator[Server]:
    async with embedded() as store, authenticating(store) as server:
        yield server
