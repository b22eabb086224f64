"""What users read names the manual as `decube manual PAGE#SECTION`, and those pages exist."""

from __future__ import annotations

import ast
import re
import subprocess
from collections import Counter
from functools import cache
from pathlib import Path

from decube.manual.former_names import FORMER_NAMES
from decube.manual.pages import find_pages, list_pages

ROOT = Path(__file__).resolve().parents[2]
SHIPPED = ("src", "crates", "deploy", "config", "examples", "tools/dist/files")
# Between the words, a string of Python or Rust, a comment or a paragraph may go on in a new line.
_GAP = r"""(?: | ?["\\]?\n\s*(?:f?" ?|# |//[/!]? )?)"""
REFERENCE = re.compile(rf"`decube{_GAP}manual{_GAP}([a-z0-9-]+)(?:#([\w-]+))?`")
SOURCE_PATH = re.compile(r"(?<![\w/.])docs/[\w/-]+\.md")
# The docstrings of commands are their help, and those of settings their descriptions.
SHOWN_DOCSTRINGS = ("src/decube/cli/", "src/decube/config/sections/")


@cache
def files(*paths: str) -> dict[str, str]:
    command = ["git", "ls-files", "--cached", "--others", "--exclude-standard", *paths]
    listed = subprocess.run(command, cwd=ROOT, check=True, capture_output=True, text=True)
    names = [name for name in listed.stdout.splitlines() if (ROOT / name).is_file()]
    return {name: (ROOT / name).read_text(errors="replace") for name in names}


def dead_references(text: str) -> list[str]:
    found = REFERENCE.findall(text)
    pages = find_pages(ROOT) if found else {}
    return [
        f"{name}#{anchor}".rstrip("#")
        for name, anchor in found
        if name not in pages or (anchor and pages[name].read_section(anchor) is None)
    ]


def shown_paths(name: str, text: str) -> list[str]:
    """Return the paths of pages in a file, without those that only its developers read."""
    if not SOURCE_PATH.search(text):
        return []
    if name.endswith(".py"):
        tree = ast.parse(text)
        statements = tree.body[:1] if name.startswith(SHOWN_DOCSTRINGS) else ast.walk(tree)
        docstrings = {node.value for node in statements if isinstance(node, ast.Expr)}
        constants = (node for node in ast.walk(tree) if isinstance(node, ast.Constant))
        text = "\n".join(str(node.value) for node in constants if node not in docstrings)
    elif name.endswith((".rs", ".js")):
        text = re.sub(r"(?m)^\s*(//|/\*|\* ).*", "", text)
    return SOURCE_PATH.findall(text)


def test_names_of_pages_are_unique() -> None:
    counts = Counter(page.name for page in list_pages(ROOT))
    assert [name for name, count in counts.items() if count > 1] == []


def test_references_name_existing_pages_and_sections() -> None:
    texts = files(*SHIPPED, "*.md", "tools/*.sh")
    assert sum(len(REFERENCE.findall(text)) for text in texts.values()) > 40
    assert {name: dead for name, text in texts.items() if (dead := dead_references(text))} == {}


def test_former_names_lead_to_existing_sections() -> None:
    assert dead_references(" ".join(f"`decube manual {to}`" for to in FORMER_NAMES.values())) == []


def test_users_are_not_sent_to_the_source_tree() -> None:
    """Messages named files below `docs/`, which an installation does not have."""
    found = {name: shown_paths(name, text) for name, text in files(*SHIPPED).items()}
    assert {name: paths for name, paths in found.items() if paths} == {}, "`decube manual PAGE`"


def test_violations_are_found() -> None:
    assert dead_references('"`decube manual tls`, `decube "\n  "manual tsl`"') == ["tsl"]
    assert dead_references("`decube manual \\\n   tls#nothing`") == ["tls#nothing"]
    source = '"""docs/a.md"""\ndef f():\n    """docs/b.md"""\n    return f"{f} docs/c.md"\n'
    assert shown_paths("src/decube/store/a.py", source) == ["docs/c.md"]
    assert shown_paths("src/decube/cli/a.py", source) == ["docs/b.md", "docs/c.md"]
    assert shown_paths("a.rs", '//! docs/a.md\nlet hint = "docs/b.md";') == ["docs/b.md"]
    assert shown_paths("a.service", "# docs/a.md") == ["docs/a.md"]
