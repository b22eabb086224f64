"""The live tree of steps fits its terminal."""

from __future__ import annotations

import re

from decube.cli.jobs.step_tree import TreeRow, format_live_tree


def plain(lines: list[str]) -> list[str]:
    return [re.sub(r"\x1b\[[0-9;]*m", "", line) for line in lines]


def test_a_low_terminal_keeps_the_steps_and_the_machines_that_matter() -> None:
    states = {70: "FAILED", 80: "RUNNING"}
    machines = [
        TreeRow(f"deploy/{number}", f"- {number}", states.get(number, "SUCCEEDED"), "1s", "")
        for number in range(100)
    ]
    rows = [
        TreeRow("deploy", "deploy", "RUNNING", "9s", ""),
        *machines,
        TreeRow("verify", "verify", "WAITING", "", ""),
    ]
    assert plain(format_live_tree(rows, 40, 6)) == [
        "STEP    STATE    TIME  DETAILS",
        "deploy  RUNNING  9s",
        "- 70    FAILED   1s",
        "- 80    RUNNING  1s",
        "verify  WAITING",
        "(98 more)",
    ]
    assert len(format_live_tree(rows, 40, None)) == 1 + len(rows)


def test_no_line_wraps_or_controls_the_terminal() -> None:
    rows = [TreeRow("a", "a" * 30, "FAILED", "1s", "\x1b[2J\n" + "reason " * 20)]
    for width in (10, 45, 79):
        lines = plain(format_live_tree(rows, width, 24))
        assert all(len(line) <= width and line.isprintable() for line in lines)
