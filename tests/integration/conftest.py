"""Tests of real processes, which a busy machine can disturb."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.integration.reruns import RERUNS

if TYPE_CHECKING:
    from collections.abc import Generator

HAS_FAILED = pytest.StashKey[bool]()


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Repeat a listed test once if it fails. The summary shows it as RERUN."""
    for item in items:
        if item.nodeid.removeprefix("tests/integration/").partition("[")[0] in RERUNS:
            item.add_marker(pytest.mark.flaky(reruns=1, rerun_except="CrashedError"))  # noqa: TID251


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Tell the teardown whether the setup or the test has failed."""
    report = yield
    item.stash[HAS_FAILED] = report.failed
    return report


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> Generator[None]:
    """Tear down the fixtures of all scopes after a failure, and the file's before an earlier test.

    Otherwise the rerun and other tests would meet what they do not expect in a shared server. This
    precedes pytest-rerunfailures, which would keep the shared fixtures.
    """
    setup_state = item.session._setupstate  # pytest has no public way.
    try:
        if item.stash[HAS_FAILED]:
            setup_state.teardown_exact(None)
        elif _goes_back_in_file(item, nextitem):
            setup_state.teardown_exact(item.getparent(pytest.Module).parent)
        return (yield)
    except BaseException:
        setup_state.teardown_exact(None)
        raise


def _goes_back_in_file(item: pytest.Item, nextitem: pytest.Item | None) -> bool:
    """Detect a worker that has stolen the end of another's queue, and now the tests before it."""
    if nextitem is None or nextitem.path != item.path:
        return False
    return item.session.items.index(nextitem) < item.session.items.index(item)
