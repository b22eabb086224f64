"""Tests of real processes, which a busy machine can disturb."""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from collections.abc import Generator

DIRECTORY = Path(__file__).parent
# In tests of crashes, fencing and durability, a rare failure is the bug that they look for. They
# are known by the words in their paths and names, so that a new one cannot forget a marker.
NEVER_RERUN = re.compile(
    r"crash|kill|power|(?<!de)fault|interrupt|outage|robustness|rounds"
    r"|fenc|leader|paused|promot|takeover|failover|split|partition"
    r"|durab|surviv|acknowledged|restore"
)
HAS_FAILED = pytest.StashKey[bool]()


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Repeat a failed test once. The summary lists it as RERUN: an unreliable test is a bug."""
    for item in items:
        if item.path.is_relative_to(DIRECTORY) and not NEVER_RERUN.search(item.nodeid):
            item.add_marker(pytest.mark.flaky(reruns=1, rerun_except="CrashedError"))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Tell the teardown whether the setup or the test has failed."""
    report = yield
    item.stash[HAS_FAILED] = report.failed
    return report


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_teardown(item: pytest.Item) -> Generator[None]:
    """Tear down the fixtures of all scopes after a failure.

    Otherwise the rerun and later tests would meet what the failure left in a shared server. This
    precedes pytest-rerunfailures, which would keep the shared fixtures.
    """
    setup_state = item.session._setupstate  # pytest has no public way.
    try:
        if item.stash[HAS_FAILED]:
            setup_state.teardown_exact(None)
        return (yield)
    except BaseException:
        setup_state.teardown_exact(None)
        raise
