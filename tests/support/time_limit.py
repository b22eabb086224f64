"""The pytest plugin that keeps a test's time limit after a failure.

pytest-timeout stops its timer at the first failure, for a debugger's sake. The teardown or the
rerun could then hang the whole run.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from pytest_timeout import Settings

SETTINGS = pytest.StashKey["Settings"]()


@pytest.hookimpl(tryfirst=True)
def pytest_timeout_set_timer(item: pytest.Item, settings: Settings) -> None:
    """Remember the limit of the test."""
    item.stash[SETTINGS] = settings


@pytest.hookimpl(trylast=True)
def pytest_exception_interact(node: pytest.Item | pytest.Collector) -> None:
    """Start the timer again."""
    if SETTINGS in node.stash:
        node.config.hook.pytest_timeout_set_timer(item=node, settings=node.stash[SETTINGS])
