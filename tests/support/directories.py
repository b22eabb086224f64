"""The pytest plugin that removes the directories of a shared fixture when the fixture ends.

pytest does this only for `tmp_path`. Each server reserves 128 MiB for its log, so the directories
of `tmp_path_factory` would add up to 16 GiB by the end of a run.
"""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from collections.abc import Generator
    from pathlib import Path


class _FixtureDirectories:
    """Knows which directories belong to a fixture, and keeps those that saw a test fail."""

    def __init__(self) -> None:
        self._owned: set[Path] = set()
        self._failures = 0

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        self._failures += report.failed
        return report

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(
        self, fixturedef: pytest.FixtureDef[object], request: pytest.FixtureRequest
    ) -> Generator[None, object, object]:
        if "tmp_path_factory" not in fixturedef.argnames or fixturedef.argname == "tmp_path":
            return (yield)
        base = request.getfixturevalue("tmp_path_factory").getbasetemp()
        earlier, failures = set(base.iterdir()), self._failures
        created: set[Path] = set()

        def remove() -> None:
            self._owned -= created
            if self._failures == failures:
                for directory in created:
                    shutil.rmtree(directory, ignore_errors=True)

        # Finalizers run in reverse order, so the fixture stops its servers first.
        request.addfinalizer(remove)
        try:
            return (yield)
        finally:
            # A fixture that this one requested on the way may live longer.
            created |= set(base.iterdir()) - earlier - self._owned
            self._owned |= created


def pytest_configure(config: pytest.Config) -> None:
    """Register the hooks, which share their state."""
    config.pluginmanager.register(_FixtureDirectories())
