"""`decube manual` without a server."""

from __future__ import annotations

import json
import sys
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import InnerCli

from decube.cli.completion_candidates import completion_candidates
from decube.cli.manual.display import show_markdown
from decube.manual import pages

if TYPE_CHECKING:
    from pathlib import Path

TLS = """# TLS

See [the backups](backup.md#restore), not [a site](https://example.com).

## Rotate `certs`

```sh
# not a heading [a](b.md)
```

### Later

| setting | meaning |
|---|---|
| `security.a_very_long_name_of_a_setting_that_no_narrow_column_can_hold_in_one_line_END` | a |

## Later
"""
FILES = {
    "CHANGELOG.md": "# Changelog\n\nRotate, rotate, rotate.\n",
    "docs/README.md": "# The manual\n\n## How do I…\n\n- [undo loss](operate/backup.md#restore)\n",
    "docs/operate/tls.md": TLS,
    "docs/operate/backup.md": "# Back up\n\n## Restore\n\nThen rotate the TLS keys.\n",
    "docs/reference/cli.md": "# Commands\n\n## decube rotate\n",
    "docs/internals/design/0001-rotate.md": "# Rotate\n",
}
decube = InnerCli({})


@pytest.fixture(autouse=True)
def packaged_pages(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    root = tmp_path / "site-packages/decube/manual/markdown"
    for name, text in FILES.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    monkeypatch.setattr(pages, "PACKAGED", root)


def test_pages_are_listed_by_part_without_design_notes() -> None:
    assert decube("manual", "-o", "name").stdout.split() == ["backup", "tls", "cli", "changelog"]
    assert "Operate:\n  backup     Back up\n  tls        TLS\n" in decube("manual").stdout


def test_a_pipe_gets_the_markdown() -> None:
    assert decube("manual", "TLS").stdout == TLS
    assert json.loads(decube("manual", "tls", "-o", "json").stdout)["markdown"] == TLS


def test_a_section_has_its_subsections() -> None:
    start, end = TLS.index("## Rotate"), TLS.rindex("## Later")
    assert decube("manual", "tls#rotate-certs").stdout == TLS[start:end]
    assert decube("manual", "tls#later-1").stdout == "## Later\n"


def test_a_page_is_found_by_its_former_name() -> None:
    (pages.PACKAGED / "docs/operate/custom-installation.md").write_text("# Custom\n\n## systemd\n")
    assert decube("manual", "deploy").stdout.startswith("# Custom\n")
    assert decube("manual", "deploy#systemd").stdout == "## systemd\n"


def test_a_search_puts_guides_first() -> None:
    found = decube("manual", "rotat", "-o", "name").stdout.split()
    assert found == ["tls#rotate-certs", "backup#restore", "cli#decube-rotate", "changelog"]
    assert decube("manual", "rotate keys", "-o", "name").stdout.startswith("backup#restore\n")
    assert "backup#restore" in decube("manual", "--search", "tls").stdout


@pytest.mark.parametrize(
    "question", ["How do I rotate my key?", "rotating ssl keys", "rotate old keys", "undo a loss"]
)
def test_a_search_takes_a_question_in_the_readers_words(question: str) -> None:
    assert decube("manual", question, "-o", "name").stdout.startswith("backup#restore\n")


@pytest.mark.parametrize(
    ("argument", "message"),
    [
        ("bakcup", "did you mean `decube manual backup`?"),
        ("tls#rotate-cert", "did you mean `decube manual tls#rotate-certs`?"),
        ("../../CHANGELOG#a", "the manual has no page"),
        ("how do I fly", "no page of the manual contains"),
        ("(.*", "no page of the manual contains '(.*'"),
    ],
)
def test_what_is_missing_is_an_error(argument: str, message: str) -> None:
    done = decube("manual", argument)
    assert (done.returncode, done.stdout) == (3, "")
    assert message in done.stderr


def test_names_of_pages_and_sections_are_completed() -> None:
    assert list(completion_candidates(["manual", "--open", "t"])) == [("tls", "TLS")]
    assert list(completion_candidates(["manual", "backup#r"])) == [("backup#restore", "Restore")]


def test_a_terminal_gets_commands_for_links_and_whole_cells_in_a_pager(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    for name, value in (("PAGER", f"tee {tmp_path}/paged"), ("LINES", "5"), ("COLUMNS", "70")):
        monkeypatch.setenv(name, value)
    show_markdown(TLS, pages.find_pages()["tls"])
    shown = (tmp_path / "paged").read_text()
    assert "decube manual backup#restore" in shown
    assert "[a](b.md)" in shown
    assert "END" in shown
