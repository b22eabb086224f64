"""Tests of real processes, which a busy machine can disturb."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

DIRECTORY = Path(__file__).parent
# In tests of crashes, fencing and durability, a rare failure is the bug that they look for. They
# are known by the words in their paths and names, so that a new one cannot forget a marker.
NEVER_RERUN = re.compile(
    r"crash|kill|power|(?<!de)fault|interrupt|outage|robustness|rounds"
    r"|fenc|leader|paused|promot|takeover|failover|split|partition"
    r"|durab|surviv|acknowledged|restore"
)


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Repeat a failed test once. The summary lists it as RERUN: an unreliable test is a bug."""
    for item in items:
        if item.path.is_relative_to(DIRECTORY) and not NEVER_RERUN.search(item.nodeid):
            item.add_marker(pytest.mark.flaky(reruns=1))
