"""Tests run commands as a user who has logged in (`tests/support/users.py`), or say why not."""

from __future__ import annotations

import ast
from pathlib import Path

TESTS = Path(__file__).resolve().parents[1]
NEED_A_REASON = {"Cli", "InnerCli", "add_machine"}
"""What runs commands as the owner of a server, or without a login."""


def lacks_a_reason(source: str) -> bool:
    if not any(name in source for name in NEED_A_REASON):
        return False
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Call(ast.Name(name) | ast.Attribute(attr=name), keywords=keywords):
                if name in NEED_A_REASON and all(word.arg != "reason" for word in keywords):
                    return True
    return False


def files_without_reason() -> set[str]:
    files = (file for part in ("integration", "support") for file in (TESTS / part).rglob("*.py"))
    return {str(file.relative_to(TESTS)) for file in files if lacks_a_reason(file.read_text())}


def test_commands_run_as_a_user_or_give_a_reason() -> None:
    assert not sorted(files_without_reason()), (
        "use `logged_in` or `Guide.add_laptop`, or pass `reason=` if no user will do"
    )


def test_a_missing_reason_is_found() -> None:
    for source in ("InnerCli({})", "guide.add_machine()"):
        assert lacks_a_reason(source)
    assert not lacks_a_reason("InnerCli({}, reason='it needs no server')")
