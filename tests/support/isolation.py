"""The pytest plugin that keeps a test from failing by chance, or because of an earlier test.

The order of tests in a process differs from run to run, so such failures cannot be reproduced.
"""

from __future__ import annotations

import gc
import logging
import sys
import warnings
from typing import TYPE_CHECKING

import pytest
import structlog
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers
from tests.support.effort import EFFORT, tries

if TYPE_CHECKING:
    from collections.abc import Generator

# Only `make test-slow` tries other examples in each run.
settings.register_profile(
    "effort",
    max_examples=tries(quick=40, slow=2_000),
    derandomize=EFFORT == 1,
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.load_profile("effort")
if EFFORT == 1:
    # Hypothesis also draws constants of the imported modules, which earlier tests decide, and takes
    # seconds to find them. It has no setting for this.
    providers.is_local_module_file = lambda _path: False


class EarlierLeakWarning(UserWarning):
    """The garbage collector found a socket, file or process that some test had left open."""


class _CollectedLeaks:
    """Turns the warnings of garbage collections into lines of the summary.

    A collection runs at any time, and finds what earlier tests left, above all failed ones. An
    object that is dropped without being closed still fails the test that drops it.
    """

    def __init__(self) -> None:
        self._next_hook = sys.unraisablehook
        self._is_collecting = False
        self._leaks: list[str] = []
        sys.unraisablehook = self._handle_unraisable
        gc.callbacks.append(self._note_phase)

    def _note_phase(self, phase: str, _details: dict[str, int]) -> None:
        self._is_collecting = phase == "start"

    def _handle_unraisable(self, unraisable: sys.UnraisableHookArgs) -> None:
        if self._is_collecting and isinstance(unraisable.exc_value, Warning):
            self._leaks.append(str(unraisable.exc_value))
        else:
            self._next_hook(unraisable)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_teardown(self) -> Generator[None]:
        try:
            return (yield)
        finally:
            while self._leaks:
                with warnings.catch_warnings(action="always"):
                    warnings.warn(self._leaks.pop(), EarlierLeakWarning, stacklevel=1)


def pytest_sessionstart(session: pytest.Session) -> None:
    """Install the hook for leaks in front of pytest's own."""
    session.config.pluginmanager.register(_CollectedLeaks())


@pytest.fixture(autouse=True)
def _default_logging() -> None:
    """Undo what a command in the process of a test configured, such as the level `error`."""
    structlog.reset_defaults()
    # rich needs a second for one traceback.
    structlog.dev.ConsoleRenderer.get_active().exception_formatter = structlog.dev.plain_traceback
    logging.getLogger().setLevel(logging.WARNING)
