"""Compares the results of a release's tests with the lists of failures."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping

    from tools.compat.lists import Listed
    from tools.compat.running import Result

UNEXPECTED: Final = "unexpected"
COLUMNS: Final = (
    *("passed", "corrected result", "closed hole", "undone break", "wording", "internals"),
    *("no product", "skipped", UNEXPECTED),
)


class Verdict(NamedTuple):
    """The number of tests in each column, and what is wrong with the unexpected ones."""

    counts: Counter[str]
    problems: dict[str, str]


def judge(
    results: Iterable[Result],
    listed: Mapping[str, Listed],
    files: Collection[str],
    *,
    allows_skips: bool,
) -> Verdict:
    """Judge the results of a run of whole files."""
    counts: Counter[str] = Counter()
    problems = {}
    unseen = {test for test in listed if file_of(test) in files}
    for result in results:
        names = (result.test, result.test.partition("[")[0])
        entry = next((listed[name] for name in names if name in listed), None)
        unseen.difference_update(names)
        if result.outcome == "failed" and entry and result.line in entry.lines:
            counts[entry.kind] += 1
        elif result.outcome == "failed":
            known = f"is listed for {entry.lines}" if entry else "is not listed"
            problems[result.test] = f"failed at line {result.line}, and {known}\n{result.error}"
        elif result.outcome == "skipped" and not allows_skips:
            problems[result.test] = f"was skipped\n{result.error}"
        elif entry and result.outcome != "skipped":
            problems[result.test] = f"is listed ({entry.kind}), but its outcome is {result.outcome}"
        else:
            counts[result.outcome] += 1
    problems |= dict.fromkeys(sorted(unseen), "is listed, but did not run")
    counts[UNEXPECTED] = len(problems)
    return Verdict(counts, problems)


def file_of(test: str) -> str:
    """Return the file in the id of a test."""
    return test.partition("::")[0]


def format_table(verdicts: Mapping[str, Verdict]) -> str:
    """Return a row of counts for each release."""
    rows = [("release ", *COLUMNS)]
    rows += [(name, *(str(v.counts[c]) for c in COLUMNS)) for name, v in verdicts.items()]
    return "\n".join(
        "  ".join(cell.rjust(len(title)) for cell, title in zip(row, rows[0], strict=True))
        for row in rows
    )
