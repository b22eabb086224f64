"""The pytest plugin that makes skipped tests visible; see `tests.support.tools`."""

from __future__ import annotations

import os
from collections import Counter
from typing import TYPE_CHECKING

import pytest
from tests.support.tools import SKIP_PREFIX, TOOLS, require

if TYPE_CHECKING:
    from collections.abc import Generator


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Apply `@pytest.mark.requires("tool", ...)` before any fixture starts."""
    os.environ["PYTEST_CURRENT_TEST"] = item.nodeid  # pytest sets it only after this hook.
    for marker in item.iter_markers("requires"):
        for name in marker.args:
            require(name)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Fail a test that was skipped without `require`: the table would not explain it."""
    report = yield
    if report.skipped and not hasattr(report, "wasxfail") and _tool_of(report) not in TOOLS:
        report.outcome = "failed"
        report.longrepr = f"only require() of tests/support/tools.py may skip: {report.longrepr}"
    return report


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print what was missing, and how to get it."""
    counts = Counter(map(_tool_of, terminalreporter.getreports("skipped")))
    if not counts:
        return
    terminalreporter.write_sep("=", "missing on this machine", yellow=True)
    rows = [("tests", "need", "to get it")]
    for name, count in counts.most_common():
        install = TOOLS[name].install if name in TOOLS else ""
        rows.append((str(count), name, install or "use another machine"))
    width = max(len(name) for _, name, _ in rows)
    for count_text, name, install in rows:
        terminalreporter.write_line(f"{count_text:>5}  {name:<{width}}  {install}")


def _tool_of(report: pytest.TestReport) -> str:
    reason = report.longrepr[2] if isinstance(report.longrepr, tuple) else ""
    return reason.removeprefix("Skipped: ").removeprefix(SKIP_PREFIX)
