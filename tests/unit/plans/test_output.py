"""Text from a cluster cannot act in a terminal or in a pull request."""

from __future__ import annotations

from msgspec.structs import replace

from decube.cli.plans.output import markdown_lines, terminal_lines
from decube.plans.types import Entry, PodChange, Report, Subject


def report(message: str, count: int = 1) -> Report:
    subject = Subject(kind="Pod", resource="pods", namespace="a", name="web")
    entry = Entry(subject=subject, category="workload", severity="harm", reason="", message=message)
    return Report(verdict="harm", entries=[entry] * count)


def test_markdown_keeps_text_inside_its_code_block() -> None:
    lines = "\n".join(markdown_lines(report("x\n````\n@team <img src=x>"))).splitlines()
    assert lines[:3] == ["### Plan: harm", "", "`````diff"]
    assert lines[3].startswith("- pod/web  x")
    assert lines[4:] == ["`````"]


def test_markdown_fits_into_a_comment() -> None:
    text = "\n".join(markdown_lines(report("x" * 100, count=1000)))
    assert len(text) < 65_536 / 5
    assert text.endswith("more lines\n```")


def test_a_terminal_gets_no_control_characters() -> None:
    lines = list(terminal_lines(report("\x1b[2J"), is_wide=False))
    assert "\x1b" not in "".join(lines)
    assert lines[-1] == "Harm to pod/web."


def test_a_pod_moves_from_one_node_to_another() -> None:
    """It was said to "move from one on two"."""
    pod = PodChange(action="move", name="web", from_node="one", to_node="two")
    entry = replace(report("moves").entries[0], pods=[pod])
    lines = list(terminal_lines(Report(verdict="harm", entries=[entry]), is_wide=True))
    assert lines[1].endswith("pod/web: move from one to two")
