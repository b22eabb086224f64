"""The code blocks of the manual, and the commands in them."""

from __future__ import annotations

import re
from pathlib import Path
from textwrap import dedent
from typing import Final, NamedTuple

ROOT: Final = Path(__file__).resolve().parents[3]
GUIDES: Final = {
    page.name: page
    for part in ("start", "guides", "operate", "migrate")
    for page in sorted((ROOT / "docs" / part).glob("*.md"))
} | {"workflow-reference.md": ROOT / "docs/reference/workflow-reference.md"}
"""The pages whose commands the tests run, by their names, which are unique in the manual."""
_BLOCK: Final = re.compile(r"^( *)```(\w*)\n(.*?)^\1```$", re.MULTILINE | re.DOTALL)
_HERE_DOCUMENT: Final = re.compile(r"<<-?'?(\w+)")
_COMMENT: Final = re.compile(r"(^| +)# .*")


class Command(NamedTuple):
    """A command without its comment, and its output if the page shows that."""

    text: str
    output: str | None = None


class Block(NamedTuple):
    """A fenced code block, without indentation."""

    language: str
    text: str

    @property
    def is_shell(self) -> bool:
        return self.language in ("sh", "console")

    @property
    def first_line(self) -> str:
        return self.text.partition("\n")[0]

    def commands(self) -> list[Command]:
        """Return the commands; one can have several lines, such as a loop."""
        if self.language == "console":
            pairs = re.findall(r"^\$ ((?:.*\\\n)*.*)\n((?:(?!\$ ).*\n)*)", self.text, re.MULTILINE)
            return [Command(_COMMENT.sub("", text), output.strip()) for text, output in pairs]
        commands, lines, delimiter, depth = [], [], "", 0
        for written in self.text.splitlines():
            line = written if delimiter else _COMMENT.sub("", written)
            lines.append(line)
            if delimiter:
                delimiter = "" if line == delimiter else delimiter
            else:
                delimiter = found[1] if (found := _HERE_DOCUMENT.search(line)) else ""
                depth += line.startswith(("for ", "while ", "until "))
                depth -= bool(depth and re.search(r"(^|; )done\b", line))
            if not delimiter and not depth and not line.endswith(("\\", "|", "&&")):
                commands += [Command(text)] if (text := "\n".join(lines).strip()) else []
                lines = []
        assert not lines, f"this command has no end: {lines}"
        return commands


def read_blocks(page: Path) -> list[Block]:
    """Return the code blocks of a page, also those in lists."""
    return [Block(language, dedent(text)) for _, language, text in _BLOCK.findall(page.read_text())]


def read_prose(page: Path) -> str:
    """Return a page without its code blocks."""
    return _BLOCK.sub("", page.read_text())
