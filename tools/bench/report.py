"""Formats the results as the page `docs/reference/benchmarks.md`."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from tools.bench.summary import HEADLINES, summary

if TYPE_CHECKING:
    from tools.bench.figures import Section

HEAD = """# Benchmarks

<!-- Written by `make bench`; do not edit. -->

{summary}
Measured on one machine ({machine}) that also runs the clients. Every acknowledged write is
fdatasynced. Where a section has rounds that alternate between the servers, figures are medians of
{rounds}. Compare the **ratios**: rates depend on the machine, and sections can come from different
runs. Where clients and server use all cores, the server's CPU per operation is the better measure.
[performance.md](../internals/performance.md) explains where the time goes.

Repeat it with `make bench`, which takes hours, or replace single sections with
`.venv/bin/python -m tools.bench --only NAMES`. etcd has a quota that no test reaches, and a data
directory in memory is rejected.
"""
RATES = """
| load | peer | peer/s | DeCube/s | ratio | target | peer CPU us | DeCube CPU us | ratio | target | p50 / p99 ms peer | p50 / p99 ms DeCube |
|---|---|---|---|---|---|---|---|---|---|---|---|
"""  # noqa: E501 - a table's head is one line
FIGURES = """
| less is better | {peer} | DeCube | unit | ratio | target |
|---|---|---|---|---|---|
"""


def page(sections: list[Section], machine: str, rounds: int, before: str = "") -> str:
    """Format the page. It keeps the sections of the page before that were not measured again.

    The sections that the summary quotes come first.
    """
    parts = dict(map(_titled, re.split(r"(?m)^(?=## )", before)[1:]))
    parts |= dict(_titled(part(section).lstrip()) for section in sections)
    quoted = {row.section: parts[row.section] for row in HEADLINES if row.section in parts}
    head = HEAD.format(summary=summary(parts), machine=machine, rounds=rounds)
    return "\n".join([head, *(quoted | parts).values()])


def _titled(text: str) -> tuple[str, str]:
    return text.partition("\n")[0].removeprefix("## "), text.rstrip() + "\n"


def part(section: Section) -> str:
    """Format a section."""
    text = f"\n## {section.title}\n"
    if section.about:
        text += f"\n{section.about}\n"
    if section.rows:
        text += RATES + "".join(f"{row.line()}\n" for row in section.rows)
    if section.figures:
        text += FIGURES.format(peer=section.peer) + "".join(
            f"{figure.line()}\n" for figure in section.figures
        )
    if section.lines:
        text += "\n" + "".join(f"{line}\n" for line in section.lines)
    return text
