"""Code and pages use the field's terms, not the substitutes that CONTRIBUTING.md lists.

Only names and phrases that a pattern finds without mistakes are here.
"""

from __future__ import annotations

import ast
import re
from pathlib import Path

from tests.tidy.test_size import ROOT, said, tracked

TYPE_NAMES = (
    "Answer|Bell|Besides|Causes|Changes|Facts|Known|Materials|Places?|Refusal|Refused|Situation"
    "|Wanted|World"
)
PATTERNS = {
    "name the type after its role": re.compile(
        rf"\b(?:class|struct|enum|trait|type) _?(?:{TYPE_NAMES})\b[ (:<;]"
        rf"|^_?(?:{TYPE_NAMES})(?:: TypeAlias)? = ",
        re.MULTILINE,
    ),
    # In the Rust core, these two are about following a log.
    "write informer or watch cache": re.compile(r"\bclass _?(?:Follower|Feed)\b"),
    "name the loop variable after its value": re.compile(
        r"\bfor one in (?!\w+ [a-z]+ [a-z]|three\b|ten\b)"
    ),
    "write requeue_after_s or key_of": re.compile(r"\b(?:again_s|place_of)\b"),
    # A released alert and a released metric label contain "upkeep".
    "write CPU time, bootstrap or maintenance": re.compile(
        r"(?i)processor time|\bfounding|(?<![a-z-])upkeep"
    ),
}
VARIABLE_NAMES = {"each", "wanted"}
# These list the terms.
EXEMPT = {Path(__file__), ROOT / "CONTRIBUTING.md"}


def findings(text: str) -> list[tuple[int, str]]:
    return [
        (text.count("\n", 0, match.start()) + 1, f"{advice}: {match[0]}")
        for advice, pattern in PATTERNS.items()
        for match in pattern.finditer(text)
    ]


def test_code_and_pages_use_the_terms_of_the_field() -> None:
    found = [
        f"{said(path)}:{line}: {advice}"
        for path in tracked("*.py", "*.pyi", "*.rs", "*.md")
        if path not in EXEMPT
        for line, advice in findings(path.read_text())
    ]
    assert not found, "\n".join(found)


def test_substitutes_are_found() -> None:
    python = "class Bell:\n    again_s = [one for one in pods]\nPlace = tuple  # processor time\n"
    assert len(findings(python)) == 5
    assert len(findings("pub(crate) struct Known {\n")) == 1
    assert findings("class KnownClusters:  # true for one in three\n") == []


def lines_with_vague_variables(source: str) -> list[int]:
    return [
        node.lineno
        for node in ast.walk(ast.parse(source))
        if (isinstance(node, ast.Name) and node.id in VARIABLE_NAMES)
        or (isinstance(node, ast.arg) and node.arg in VARIABLE_NAMES)
    ]


def test_variables_of_the_product_are_named_after_their_values() -> None:
    found = [
        f"{said(path)}:{line}"
        for path in tracked("src/*.py")
        for line in lines_with_vague_variables(path.read_text())
    ]
    assert not found, f"name the variable after its value: {found}"


def test_vague_variables_are_found() -> None:
    source = "def f(wanted):\n    for each in pods:\n        pass  # each is wanted\n"
    assert lines_with_vague_variables(source) == [1, 2]
