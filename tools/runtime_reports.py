"""Compares the results of the CRI validation suite on containerd and on the simulated runtime."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Sequence

    from tools.ginkgo import Spec

_TITLES: Final = (
    "Pass on both",
    "Pass only on containerd",
    "Pass only on the simulated runtime",
    "Fail on both",
    "Skipped on containerd",
)
_TAGS: Final = re.compile(r" \[(?:Node)?Conformance\]")


class Comparison(NamedTuple):
    """The names of specs, by what became of them. `lost` also has the reasons."""

    both: list[str]
    lost: list[tuple[str, str]]
    gained: list[str]
    neither: list[str]
    not_run: list[str]


def summary(specs: Sequence[Spec]) -> str:
    """Return how many passed."""
    ran = [spec for spec in specs if not spec.is_skipped]
    return f"{sum(spec.is_passed for spec in ran)} of {len(ran)} specs passed"


def compare(real: Sequence[Spec], simulated: Sequence[Spec]) -> Comparison:
    """Compare a run on containerd with one on the simulated runtime."""
    expected = {spec.name for spec in real if spec.is_passed}
    others = {spec.name for spec in real if not spec.is_skipped} - expected
    passed = {spec.name for spec in simulated if spec.is_passed}
    reasons = {spec.name: spec.reason or spec.state for spec in simulated if not spec.is_skipped}
    return Comparison(
        sorted(expected & passed),
        sorted((name, reasons.get(name, "not run")) for name in expected - passed),
        sorted(others & passed),
        sorted(others - passed),
        sorted(spec.name for spec in real if spec.is_skipped),
    )


def page(found: Comparison, head: str) -> str:
    """Return a page with all specs."""
    lost = [f"{name}\n    {reason[:200]}" for name, reason in found.lost]
    names = (found.both, lost, found.gained, found.neither, found.not_run)
    parts = tuple(zip(_TITLES, names, strict=True))
    rows = "".join(f"| {title} | {len(names)} |\n" for title, names in parts)
    lists = "".join(
        f"\n## {title}\n\n```text\n{_TAGS.sub('', chr(10).join(names))}\n```\n"
        for title, names in parts
        if names
    )
    return f"{head}\n| specs | |\n|---|---|\n{rows}{lists}"
