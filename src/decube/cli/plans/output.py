"""Formats the report of a plan for terminals, and as Markdown for pull requests.

In Markdown, all text from the cluster is in code blocks. Escapes would not do: GitHub also makes
links and mentions of escaped text.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.cli.terminal.output import format_size
from decube.cli.terminal.table import escape_controls
from decube.kit.text import count_of, join_abbreviated

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from decube.plans.types import Entry, PodChange, Report, ResourceCapacity, Severity, Subject

_NAME_WIDTH_MAX: Final = 44
_EXISTING_MAX: Final = 10
_NAMES_MAX: Final = 5
_SECTION_CHARACTERS_MAX: Final = 11_000
"""A comment on GitHub can have 65,536 characters, and there are five sections."""
_DIFF_MARKS: Final = {"harm": "-", "warning": "!", "info": " "}


class _Line(NamedTuple):
    text: str
    severity: Severity = "info"


class _Section(NamedTuple):
    title: str
    lines: list[_Line]
    is_background: bool = False


def terminal_lines(report: Report, *, is_wide: bool) -> Iterator[str]:
    """Yield a report as text. `is_wide` adds each pod, and all problems that existed before."""
    formatter = _Formatter(report, is_wide=is_wide)
    for title, lines, _ in formatter.sections():
        if title:
            yield f"{title}:"
        yield from ("  " * bool(title) + escape_controls(line.text) for line in lines)
        yield ""
    harmed = formatter.harmed()
    yield _headline(report) + (escape_controls(f" to {harmed}") if harmed else "") + "."


def markdown_lines(report: Report) -> Iterator[str]:
    """Yield a report as Markdown."""
    yield f"### Plan: {_headline(report).lower()}"
    for title, lines, is_background in _Formatter(report, is_wide=False).sections():
        if is_background:
            yield from ("", f"<details><summary>{title}</summary>")
        elif title:
            yield from ("", f"**{title}**")
        yield ""
        yield from _code_block(lines)
        if is_background:
            yield from ("", "</details>")


def _code_block(lines: Sequence[_Line]) -> Iterator[str]:
    texts, size = list[str](), 0
    for line in lines:
        text = f"{_DIFF_MARKS[line.severity]} {escape_controls(line.text)}"
        if (size := size + len(text) + 1) > _SECTION_CHARACTERS_MAX:
            texts.append(f"  and {count_of(len(lines) - len(texts), 'more line')}")
            break
        texts.append(text)
    fence = "`" * (1 + max(map(len, ["``", *re.findall("`+", "\n".join(texts))])))
    yield from (f"{fence}diff", *texts, fence)


def _headline(report: Report) -> str:
    if report.verdict == "no-change" and report.losses:
        return "No application goes down with one machine"
    warnings = sum(entry.severity == "warning" for entry in report.entries)
    if report.verdict in ("no-change", "harm"):
        return "Harm" if report.verdict == "harm" else "No change"
    headline = "A safe change" if report.verdict == "safe" else "Not fully examined"
    if report.verdict == "safe" and any(item.reason == "PartialView" for item in report.unknowns):
        headline += " for what you may read"
    return headline + f", with {count_of(warnings, 'warning')}" * bool(warnings)


class _Formatter:
    def __init__(self, report: Report, *, is_wide: bool) -> None:
        self._report = report
        self._is_wide = is_wide
        self._effects = [*report.entries, *(e for loss in report.losses for e in loss.entries)]
        namespaces = {entry.subject.namespace for entry in self._effects} - {""}
        self._only_namespace = namespaces.pop() if len(namespaces) == 1 else ""

    def sections(self) -> list[_Section]:
        report = self._report
        existing = report.existing if self._is_wide else report.existing[:_EXISTING_MAX]
        before = [_Line(line.text) for line in self._table(existing, has_steps=False)]
        if more := len(report.existing) - len(existing):
            before.append(_Line(f"and {more} more, which -o wide shows"))
        unknowns = self._table(report.unknowns)
        if not report.is_settled and not report.entries:
            unknowns.append(_Line("the cluster was still changing when the simulation ended"))
        capacity = [_Line(_describe_capacity(resource)) for resource in report.capacity]
        sections = (
            _Section("", self._table(_without_implied(report.entries))),
            _Section("If one machine fails", list(self._losses())),
            _Section("Capacity", capacity if report.entries else [], is_background=True),
            _Section("Problems that existed before", before, is_background=True),
            _Section("What this plan cannot know", unknowns, is_background=True),
        )
        return [section for section in sections if section.lines]

    def harmed(self) -> str:
        names = (self._name(entry.subject) for entry in self._effects if entry.severity == "harm")
        return join_abbreviated(list(dict.fromkeys(filter(None, names))), _NAMES_MAX)

    def _losses(self) -> Iterator[_Line]:
        harmless = []
        for loss in self._report.losses:
            entries = [e for e in loss.entries if self._is_wide or e.severity != "info"]
            if not entries:
                harmless.append(loss.node)
                continue
            yield _Line(f"node/{loss.node}")
            yield from (line._replace(text=f"  {line.text}") for line in self._table(entries))
        if harmless:
            yield _Line(f"no harm: {join_abbreviated(harmless, _NAMES_MAX)}")

    def _table(self, entries: Sequence[Entry], *, has_steps: bool = True) -> list[_Line]:
        names = [self._name(entry.subject) for entry in entries]
        width = min(max(map(len, names), default=0), _NAME_WIDTH_MAX)
        lines = []
        for name, entry in zip(names, entries, strict=True):
            text = f"{name:{width}}  {entry.message}" if name else entry.message
            lines.append(_Line(text, entry.severity))
            details = [f"because {self._name(c.subject)} {c.message}" for c in entry.causes]
            if entry.affected:
                affected = list(map(self._name, entry.affected))
                shown = len(affected) if self._is_wide else _NAMES_MAX
                details.append(f"affects {join_abbreviated(affected, shown)}")
            steps = (*(cause.next_step for cause in reversed(entry.causes)), entry.next_step)
            if has_steps and (step := next(filter(None, steps), "")):
                details.append(f"next step: {step}")
            details += map(_describe_pod, entry.pods if self._is_wide else ())
            lines += [_Line(" " * (width + 4) + detail) for detail in details]
        return lines

    def _name(self, subject: Subject) -> str:
        if subject.namespace in ("", self._only_namespace):
            return str(subject)
        return f"{subject} -n {subject.namespace}"


def _without_implied(entries: Sequence[Entry]) -> list[Entry]:
    """Leave out that a workload is configured, if the next line says what that does."""
    affected = {entry.subject for entry in entries if entry.category == "workload"}
    return [e for e in entries if not (e.reason == "Configured" and e.subject in affected)]


def _describe_pod(pod: PodChange) -> str:
    origin = f" from {pod.from_node}" if pod.from_node else ""
    target = f" {'to' if origin else 'on'} {pod.to_node}" if pod.to_node else ""
    return f"pod/{pod.name}: {pod.action}{origin}{target}"


def _describe_capacity(capacity: ResourceCapacity) -> str:
    def amount(value: int) -> str:
        if capacity.resource == "cpu":
            return f"{value / 1000:g}"
        is_bytes = capacity.resource.startswith(("memory", "ephemeral-storage", "hugepages-"))
        return format_size(max(value, 0)) if is_bytes else str(value)

    return (
        f"{capacity.resource}: {amount(capacity.free_after)} of "
        f"{amount(capacity.allocatable_after)} free (before: {amount(capacity.free_before)}), "
        f"at most {amount(capacity.largest_free_after)} on one node"
    )
