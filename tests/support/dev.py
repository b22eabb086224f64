"""Helpers for the tests of `decube dev` and of its guide."""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path
from typing import Final

from tests.support.tools import ROOT

GUIDE: Final = ROOT / "docs/start/dev.md"


def guide_block(start: str) -> str:
    """Return the code block of the guide that starts with a text."""
    blocks = re.findall(r"^```\w+\n(.*?)^```$", GUIDE.read_text(), flags=re.MULTILINE | re.DOTALL)
    return next(block for block in blocks if block.startswith(start))


def guide_steps(start: str) -> list[tuple[str, str]]:
    """Return the commands of a console block of the guide, with their output."""
    return re.findall(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", guide_block(start), flags=re.MULTILINE)


def is_like(expected: str, printed: str) -> bool:
    """Compare two outputs; `...` matches any text within a line."""
    pattern = ".*".join(map(re.escape, expected.strip().split("...")))
    return re.fullmatch(pattern, printed.replace("\r", "").strip()) is not None


def descendants(pid: int) -> list[int]:
    """Return the children of a process, their children, and so on."""
    children: list[int] = []
    for file in Path(f"/proc/{pid}/task").glob("*/children"):
        with suppress(OSError):
            children += map(int, file.read_text().split())
    return [process for child in children for process in (child, *descendants(child))]


def is_running(pid: int) -> bool:
    """Return whether a process exists and is no zombie."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False
