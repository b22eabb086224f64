"""Renders the manual's page of Compose keys from the table of verdicts."""

from __future__ import annotations

from decube.applications.compose.keys import RULES

_INTRODUCTION = """# Compose keys

What [`decube deploy`](../guides/compose.md) does with each key of the Compose specification. An
error stops it before any change, and a warning names the key and continues. A key that is not
listed is an error. Extensions have no effect, except
[`x-decube`](../guides/compose.md#options).
"""


def compose_keys_page(notice: str) -> str:
    """Return the page, with a table for each section of a file."""
    sections: dict[str, list[str]] = {}
    for rule in RULES:
        section, _, parent = rule.parent.partition(".")
        keys = ", ".join(f"`{parent}{'.' * bool(parent)}{key}`" for key in rule.keys.split())
        row = f"| {keys} | {rule.verdict} | {rule.note} |\n"
        sections.setdefault(section.capitalize() or "Top level", []).append(row)
    tables = (
        f"\n## {title}\n\n| keys | verdict | effect |\n|---|---|---|\n{''.join(rows)}"
        for title, rows in sections.items()
    )
    return notice + _INTRODUCTION + "".join(tables)
