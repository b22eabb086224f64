"""`make test-compat` fails when it should, and old tests import today's public modules."""

from __future__ import annotations

import pytest
from tools.compat.lists import Listed, read_listed, read_selection
from tools.compat.running import Result
from tools.compat.tree import MissingHistoryError, rename_imports, require_history
from tools.compat.verdict import UNEXPECTED, judge

TEST = "cli/test_a.py::test_b[1]"
ERROR = "tests/cli/test_a.py:7: in test_b\ntests/cli/test_a.py:3: in check"


@pytest.mark.parametrize(
    ("outcome", "listed", "column"),
    [
        ("passed", {}, "passed"),
        ("no product", {}, "no product"),
        ("internals", {}, "internals"),
        ("skipped", {TEST: "wording"}, "skipped"),
        ("failed", {TEST: "closed hole"}, "closed hole"),
        ("failed", {"cli/test_a.py::test_b": "wording"}, "wording"),
        ("failed", {}, UNEXPECTED),
        ("failed", {"cli/test_other.py::test_b[1]": "wording"}, UNEXPECTED),
        ("passed", {TEST: "closed hole"}, UNEXPECTED),
        ("internals", {TEST: "corrected result"}, UNEXPECTED),
    ],
)
def test_a_result_is_counted_once(outcome: str, listed: dict[str, str], column: str) -> None:
    entries = {test: Listed(kind, [7]) for test, kind in listed.items()}
    verdict = judge(
        [Result(TEST, outcome, 0, ERROR)], entries, ["cli/test_a.py"], allows_skips=True
    )
    assert +verdict.counts == {column: 1}
    assert list(verdict.problems) == [TEST] * (column == UNEXPECTED)


def test_a_listed_test_that_fails_at_another_line_is_unexpected() -> None:
    """It may be listed for its message, and fail before that for its exit code."""
    results, listed = [Result(TEST, "failed", 0, ERROR)], {TEST: Listed("wording", [8])}
    problem = judge(results, listed, [], allows_skips=True).problems[TEST]
    assert problem.startswith("failed at line 7, and is listed for [8]")


def test_a_listed_test_that_does_not_exist_is_unexpected() -> None:
    verdict = judge([], {TEST: Listed("wording", [7])}, ["cli/test_a.py"], allows_skips=True)
    assert verdict.problems == {TEST: "is listed, but did not run"}


def test_a_skip_is_unexpected_in_the_gate() -> None:
    assert judge([Result(TEST, "skipped", 0, "")], {}, [], allows_skips=False).problems


@pytest.mark.parametrize(
    ("line", "renamed"),
    [
        ("from decube.db import connect", None),
        ("from decube.db.sync import connect", None),
        ("from decube import db", None),
        ("from decube.pytest_plugin import Cluster", None),
        ('code = "from decube.cli.main import main"', None),
        ('cli("decube.io/name")', None),
        ("from decube.db.keys import Keys", "from decube_released.db.keys import Keys"),
        ("from decube.cli.main import run", "from decube_released.cli.main import run"),
        ("import decube\n", "import decube_released as decube\n"),
        ('patch.setattr("decube.kit.X", 1)', 'patch.setattr("decube_released.kit.X", 1)'),
    ],
)
def test_only_public_modules_are_todays(line: str, renamed: str | None) -> None:
    assert rename_imports(line, keeps_public=True) == (renamed or line)


@pytest.mark.parametrize(
    ("names", "module"), [("Denied, Invalid", "decube.db"), ("Denied, Internal", "decube_released")]
)
def test_tests_of_tables_catch_todays_errors(names: str, module: str) -> None:
    source = f"from decube.db import connect\nfrom decube.kit.errors import {names}\n"
    assert rename_imports(source, keeps_public=True).splitlines()[1].startswith(f"from {module}")


def test_a_missing_commit_is_reported_with_the_remedy() -> None:
    with pytest.raises(MissingHistoryError, match="git fetch --unshallow"):
        require_history("0" * 40)


@pytest.mark.parametrize("release", read_selection().quick)
def test_listed_failures_have_a_kind_and_a_reason(release: str) -> None:
    assert read_listed(release)
