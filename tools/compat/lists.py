"""Reads the lists in `tests/compatibility/old_tests`: which tests run, and which may fail."""

from __future__ import annotations

import re
import tomllib
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from tools.servers import ROOT

if TYPE_CHECKING:
    from pathlib import Path

LISTS: Final = ROOT / "tests" / "compatibility" / "old_tests"
KINDS: Final = {
    "accepted.toml": ("corrected result", "closed hole", "undone break"),
    "not_comparable.toml": ("internals", "wording"),
}


class Selection(NamedTuple):
    """The rules of `selection.toml`. Patterns are searched in ids, which begin below `tests/`."""

    included: list[str]
    excluded: list[str]
    quick: dict[str, list[str]]
    """The files of the gate, for each release."""

    def files(self, tree: Path, prefixes: list[str]) -> list[str]:
        """Return the files of a release that are selected, and begin with one of the prefixes."""
        tests = tree / "tests"
        names = sorted(str(path.relative_to(tests)) for path in tests.rglob("test_*.py"))
        return [
            name
            for name in names
            if name.startswith(tuple(self.included))
            and name.startswith(tuple(prefixes or [""]))
            and not any(re.search(pattern, name) for pattern in self.excluded)
        ]


class Listed(NamedTuple):
    """Why a test may fail, and at which lines of its file. A failure elsewhere is another one."""

    kind: str
    lines: list[int]


def read_selection() -> Selection:
    """Read the rules."""
    rules = _read("selection.toml")
    excluded = [pattern for exclusion in rules["excluded"] for pattern in exclusion["patterns"]]
    return Selection(rules["included"], excluded, rules["quick"])


def read_listed(release: str) -> dict[str, Listed]:
    """Return the listed failures of a release. A name without `[` has all its cases."""
    listed: dict[str, Listed] = {}
    for name, kinds in KINDS.items():
        for failure in _read(name).get("failure", ()):
            if failure.get("kind") not in kinds or not failure.get("reason"):
                raise ValueError(f"{name}: a failure needs a reason, and a kind of {kinds}")
            for test, lines in failure["tests"].items():
                if release in lines:
                    given = lines[release]  # Several lines are for a test with a race.
                    listed[test] = Listed(
                        failure["kind"], given if isinstance(given, list) else [given]
                    )
    return listed


def _read(name: str) -> dict[str, Any]:
    return tomllib.loads((LISTS / name).read_text())
