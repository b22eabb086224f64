"""Tests run the commands of the guides, and every `decube` command of the manual parses."""

from __future__ import annotations

import re
import shlex
from typing import TYPE_CHECKING

import pytest
from cyclopts import CoercionError, CycloptsError, MissingArgumentError, ValidationError
from tests.support.manual.not_run import NOT_RUN, reason_not_to_run
from tests.support.manual.pages import GUIDES, ROOT, Block, read_blocks, read_prose

from decube.cli.command_list import app
from decube.cli.commands import move_options_after_subcommand, reject_unknown_command
from decube.cli.main import expand_aliases
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

PAGES = sorted({*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")} - {ROOT / "CHANGELOG.md"})
SUBSTITUTION = re.compile(r"[$<]\(([^()]*)\)")
PLACEHOLDER = re.compile(r"\.\.\.|\$|\b[A-Z]+\b")
PROGRAM = re.compile(r"(\w+=\S* |sudo (-u \w+ )?|exec |do )*(\S*bin/)?decube( |$)")


def followed_guides() -> set[str]:
    tests = "".join(path.read_text() for path in (ROOT / "tests/integration").rglob("*guide*.py"))
    return set(re.findall(r'Guide\(\s*"([\w-]+\.md)"', tests))


def test_each_shell_block_of_a_guide_is_run_or_has_a_reason() -> None:
    """A `Guide` itself fails if its test leaves out a block."""
    followed = followed_guides()
    missing = [
        f"{page.name}: {block.first_line}"
        for page in GUIDES.values()
        for block in read_blocks(page)
        if block.is_shell and page.name not in followed and not reason_not_to_run(page.name, block)
    ]
    assert not missing, "run them with a `Guide`, or list them in tests/support/manual/not_run.py"


@pytest.mark.parametrize("page", NOT_RUN)
def test_the_reasons_are_about_blocks_and_tests_that_exist(page: str) -> None:
    texts = [block.text.removeprefix("$ ") for block in read_blocks(GUIDES[page])]
    for start, reason in NOT_RUN[page].items():
        assert any(text.startswith(start) for text in texts), f"no block starts with {start!r}"
        for test in re.findall(r"tests/[\w/.]*\w", reason):
            assert (ROOT / test).exists(), reason


def decube_commands(script: str) -> Iterator[list[str]]:
    """Yield the arguments of each call of `decube` in a shell command."""
    script = re.sub(r"(<<-?'?(\w+)'?.*\n)(?s:.*?)^\2$", r"\1", script, flags=re.MULTILINE)
    while inner := SUBSTITUTION.search(script):
        yield from decube_commands(inner[1])
        script = script.replace(inner[0], "VALUE")
    if "decube " not in script:
        return
    lexer = shlex.shlex(
        script.replace("\\\n", " ").replace("\n", " ; "), posix=True, punctuation_chars=True
    )
    lexer.whitespace_split = True
    words: list[str] = []
    for word in (*lexer, ";"):
        if word.strip("();<>|&") or not word:
            words.append(word)
            continue
        if program := PROGRAM.match(" ".join(words)):
            yield words[len(program[0].split()) :]
        words = []


def find_mistake(arguments: list[str], *, is_complete: bool) -> str:
    """Return why a command does not parse, or "". Prose can name a command without arguments."""
    has_placeholder = any(map(PLACEHOLDER.search, arguments))
    if "COMMAND" in arguments[:1] or "..." in arguments[:1]:
        return ""
    try:
        typed = move_options_after_subcommand(expand_aliases([*filter("...".__ne__, arguments)]))
        reject_unknown_command(typed)
        app.parse_args(typed, exit_on_error=False, print_error=False)
    except MissingArgumentError as error:
        return str(error) if is_complete and "..." not in arguments else ""
    except (CoercionError, ValidationError) as error:
        return "" if has_placeholder else str(error)
    except CycloptsError as error:
        return str(error)
    except Invalid as error:
        return error.message if is_complete or "unknown" in error.message else ""
    return ""


def commands_of(page: Path) -> Iterator[tuple[list[str], bool]]:
    """Yield the arguments of each command of a page, and whether it must be complete."""
    if page.name != "cli.md":  # its blocks are usage lines
        for block in read_blocks(page):
            for command in block.commands() if block.is_shell else ():
                yield from ((arguments, True) for arguments in decube_commands(command.text))
    prose = read_prose(page)
    for example in re.findall(
        r"^    (\S(?:.*\\\n)*.*)", prose * (page.name == "cli.md"), re.MULTILINE
    ):
        script = re.sub(r"(?<=\S)   +[a-z].*", "", example)  # without a description
        yield from ((arguments, True) for arguments in decube_commands(script))
    for code in re.findall(r"`([^`]+)`", prose):
        if code.startswith("decube ") and not re.search(r"[\[|]|, ", code):
            yield from ((arguments, False) for arguments in decube_commands(" ".join(code.split())))


def test_each_command_of_the_manual_parses() -> None:
    first_pages = {
        (tuple(arguments), is_complete): page.relative_to(ROOT)
        for page in reversed(PAGES)
        for arguments, is_complete in commands_of(page)
    }
    assert len(first_pages) > 400, "the commands were not found"
    mistakes = [
        f"{page}: decube {shlex.join(arguments)}: {mistake}"
        for (arguments, is_complete), page in first_pages.items()
        if (mistake := find_mistake([*arguments], is_complete=is_complete))
    ]
    assert not mistakes, "\n".join(mistakes)


def test_mistakes_are_found() -> None:
    block = Block("sh", 'A=1 decube get pods \\\n  --wide | wc  # all\neval "$(decube kubecfg)"\n')
    found = [words for command in block.commands() for words in decube_commands(command.text)]
    assert found == [["get", "pods", "--wide"], ["kubecfg"]]
    assert all(find_mistake(arguments, is_complete=False) for arguments in found)
    assert find_mistake(["scale", "deploy/web"], is_complete=True)
    assert not find_mistake(["scale", "deploy/web"], is_complete=False)
