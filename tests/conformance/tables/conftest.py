"""A database for each test, on every backend, with a namespace of its own."""

from __future__ import annotations

import itertools
from typing import TYPE_CHECKING

import pytest

from decube.db import open_store

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.support.store.backends import Scene

    from decube.db import Database

_namespaces = itertools.count(1)
SECRET = "only-for-tests-" * 3


@pytest.fixture
def client(scene: Scene) -> Callable[[], Database]:
    """Return a function that opens the test's database, as another program does."""
    namespace = f"test-{next(_namespaces)}"
    return lambda: open_store(scene.store, namespace=namespace, secrets=[SECRET])


@pytest.fixture
def db(client: Callable[[], Database]) -> Database:
    return client()
