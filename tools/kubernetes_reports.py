"""Reads Ginkgo's reports of Kubernetes' specs, and writes what two clusters made of them."""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Any, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Sequence

_LABEL: Final = "Conformance"
_NOT_RUN: Final = frozenset({"pending", "skipped"})
_TITLES: Final = (
    "Pass on both",
    "Pass only on Kubernetes",
    "Pass only on DeCube",
    "Fail on both, with simulated nodes",
    "Need containers",
)
_TAGS: Final = re.compile(r" \[(?:Node)?Conformance\]")


class Outcome(NamedTuple):
    """How a spec ended. `reason` is empty if it passed."""

    name: str
    reason: str = ""
    is_run: bool = True

    @property
    def is_passed(self) -> bool:
        """Whether it passed."""
        return self.is_run and not self.reason


def read(report: bytes, label: str = _LABEL) -> list[Outcome]:
    """Return all specs with a label."""
    return [
        _outcome(spec)
        for suite in json.loads(report)
        for spec in suite["SpecReports"] or ()
        if spec["LeafNodeType"] == "It" and label in (*(spec["LeafNodeLabels"] or ()), "")
    ]


def _outcome(spec: dict[str, Any]) -> Outcome:
    name = " ".join([*(spec["ContainerHierarchyTexts"] or ()), spec["LeafNodeText"]])
    if spec["State"] == "passed":
        return Outcome(name)
    reason = " ".join(spec.get("Failure", {}).get("Message", "").split())
    return Outcome(name, reason or spec["State"], is_run=spec["State"] not in _NOT_RUN)


def summary(outcomes: Sequence[Outcome]) -> str:
    """Return how many passed."""
    ran = [spec for spec in outcomes if spec.is_run]
    return f"{sum(spec.is_passed for spec in ran)} of {len(ran)} specs passed"


def focus_on(outcomes: Sequence[Outcome]) -> str:
    """Return a regular expression for the specs that passed."""
    return "|".join(f"{re.escape(spec.name)}$" for spec in outcomes if spec.is_passed) or "^$"


class Comparison(NamedTuple):
    """The names of specs, by what became of them. `lost` also has the reasons."""

    both: list[str]
    lost: list[tuple[str, str]]
    gained: list[str]
    neither: list[str]
    not_run: list[str]


def compare(real: Sequence[Sequence[Outcome]], own: Sequence[Outcome]) -> Comparison:
    """Compare the rounds on a real control plane with one on the orchestrator.

    A spec counts if it passes in every round on the real one.
    """
    passed = set.intersection(
        *({spec.name for spec in round_ if spec.is_passed} for round_ in real)
    )
    reasons = {spec.name: spec.reason for spec in own if spec.is_run}
    others = {spec.name for spec in real[0] if spec.is_run} - passed
    return Comparison(
        sorted(name for name in passed if reasons.get(name) == ""),
        sorted((name, reasons.get(name, "not run")) for name in passed if reasons.get(name) != ""),
        sorted(name for name in others if reasons.get(name) == ""),
        sorted(name for name in others if reasons.get(name) != ""),
        sorted(spec.name for spec in real[0] if not spec.is_run),
    )


def page(found: Comparison, head: str, titles: Sequence[str] = _TITLES) -> str:
    """Return a page with all specs, with a title for each field of the comparison."""
    lost = [f"{name}\n    {reason[:200]}" for name, reason in found.lost]
    names = (found.both, lost, found.gained, found.neither, found.not_run)
    parts = tuple(zip(titles, names, strict=True))
    rows = "".join(f"| {title} | {len(names)} |\n" for title, names in parts)
    lists = "".join(
        f"\n## {title}\n\n```text\n{_TAGS.sub('', chr(10).join(names))}\n```\n"
        for title, names in parts
        if names
    )
    return f"{head}\n| specs | |\n|---|---|\n{rows}{lists}"
