"""The manual describes the present, and its commands are complete."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
CODE_BLOCK = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
GENERATED = re.compile(r"^<!-- .*do not edit\. -->$", re.MULTILINE)
MONTHS = "January|February|March|April|May|June|July|August|September|October|November|December"
DIARY = {
    "a month with a year": re.compile(rf"\b({MONTHS})\s+20\d\d\b"),
    "an earlier measurement": re.compile(r"\bit\s+was\s+\d", re.IGNORECASE),
    "other runs": re.compile(r"\bin\s+other\s+runs\b", re.IGNORECASE),
    "by hand": re.compile(r"\bby\s+hand\b", re.IGNORECASE),
}
VARIABLE = re.compile(r"^(?:export )?(\w+)=|(?<!\\)\$\{?([A-Za-z_]\w*)", re.MULTILINE)
# Set by the shell, or by the program that runs the command.
PROVIDED = {"PWD", "HOME", "PATH", "DECUBE_FENCING_TOKEN"}


def pages() -> list[Path]:
    """Return the pages that are written by people: no changelog, and nothing generated."""
    listed = subprocess.run(
        ["git", "ls-files", "README.md", "ARCHITECTURE.md", "docs/*.md"],
        cwd=ROOT,
        check=True,
        capture_output=True,
        text=True,
    ).stdout.split()
    paths = [ROOT / name for name in listed]
    return [path for path in paths if path.exists() and not GENERATED.search(path.read_text())]


def diary(text: str) -> list[str]:
    prose = CODE_BLOCK.sub("", text)
    return [name for name, pattern in DIARY.items() if pattern.search(prose)]


def unset_variables(text: str) -> list[str]:
    """Return the variables that the page's shell commands use before they set them."""
    known, missing = set(PROVIDED), []
    for language, block in CODE_BLOCK.findall(text):
        if language != "sh":
            continue
        # The shell does not expand variables in a here-document whose delimiter is quoted.
        script = re.sub(r"(?ms)<<'(\w+)'\n.*?^\1$", "", block)
        for found in re.finditer(
            r"^ *(?:export |for )?(\w+)(?:=| in )|(?<!\\)\$\{?([A-Za-z_]\w*)", script, re.MULTILINE
        ):
            assigned, used = found.groups()
            if used and used not in known:
                missing.append(used)
            known.add(assigned or used)
    return missing


@pytest.mark.parametrize("page", pages(), ids=lambda path: str(path.relative_to(ROOT)))
def test_a_page_describes_the_present(page: Path) -> None:
    assert diary(page.read_text()) == [], "past runs belong in the commit message"


@pytest.mark.parametrize("page", pages(), ids=lambda path: str(path.relative_to(ROOT)))
def test_commands_set_their_variables_first(page: Path) -> None:
    """The guide to leases renewed `$ID`, which no command had set."""
    assert unset_variables(page.read_text()) == []


def test_figures_in_the_readme_are_those_of_the_benchmarks() -> None:
    figures = re.findall(r"\b\d+\.\d\dx", (ROOT / "README.md").read_text())
    measured = (ROOT / "docs/reference/benchmarks.md").read_text()
    assert figures, "the headline figures were not found"
    assert [figure for figure in figures if f"**{figure}**" not in measured] == []


def test_packages_are_installed_from_where_make_puts_them() -> None:
    """The README installed `decube-*.whl`, but `make wheel` writes into `dist/`."""
    target = re.search(r"build_backend\.py (\S+)", (ROOT / "Makefile").read_text())
    assert target is not None
    installed = {
        name for page in pages() for name in re.findall(r"\S*decube-\S*\.whl", page.read_text())
    }
    assert {name.strip("`") for name in installed} == {f"{target[1]}/decube-*.whl"}


def test_violations_are_found() -> None:
    assert diary("Tested in November\n2026. It was 1.4 s in other runs, by hand.") == list(DIARY)
    assert diary("It may take 2 s.\n```console\n$ date\nNovember 2026\n```\n") == []
    assert unset_variables("```sh\ncurl $ID\nID=1\ncurl $ID\n```\n") == ["ID"]
