"""docs/reference/etcdctl.md is correct and complete."""

from __future__ import annotations

import re
import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.conformance.etcdctl.subcommands import (
    LONG,
    PAGE,
    SUBCOMMANDS,
    Subcommand,
    Verdict,
    page,
)
from tests.conformance.etcdctl.typist import Typist
from tests.support.peers import peer

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

_ENTRY = re.compile(r"^  ([a-z][a-z-]*) +[A-Za-z]", re.MULTILINE)


def leaves(*path: str) -> list[str]:
    """Return all subcommands of etcdctl, at any depth."""
    text = subprocess.run(
        [peer("etcdctl"), *path, "--help"], capture_output=True, text=True, check=True
    ).stdout
    if not path:
        listed = text
    else:
        _, _, listed = text.partition("Available Commands:\n")
        listed = listed.partition("\n\n")[0]
    names = _ENTRY.findall(listed)
    if not names:
        return [" ".join(path)]
    return [leaf for name in names for leaf in leaves(*path, name)]


def test_the_page_names_every_subcommand() -> None:
    assert sorted(leaves()) == sorted(SUBCOMMANDS)


def test_the_page_is_current() -> None:
    advice = "run `.venv/bin/python -m tests.conformance.etcdctl.subcommands`"
    assert PAGE.read_text(encoding="utf-8") == page(), advice


def found(subcommand: Subcommand, ours: Typist, real: Typist) -> tuple[Verdict | None, str]:
    """Run a subcommand; return its verdict, and the output."""
    seen = [ours.run(command) for command in subcommand.typed]
    if subcommand.verdict is Verdict.REJECTED:
        # Not run on the real etcd, which would add a missing member or ask for passwords.
        rejected = "Unimplemented" in seen[-1] and not seen[-1].endswith("-> 0\n")
        return Verdict.REJECTED if rejected else None, seen[-1]
    expected = [real.run(command) for command in subcommand.typed]
    both = f"ours: {seen}\netcd: {expected}"
    if seen == expected:
        is_client = subcommand.verdict is Verdict.CLIENT
        return Verdict.CLIENT if is_client else Verdict.SAME, both
    works = all(output.endswith("-> 0\n") for output in (*seen, *expected))
    return Verdict.WORKS if works else None, both


def check(names: list[str], directory: Path, *addresses: str) -> None:
    ours, real = (Typist(peer("etcdctl"), address, str(directory)) for address in addresses)
    wrong = {}
    for name in names:
        verdict, seen = found(SUBCOMMANDS[name], ours, real)
        if verdict is not SUBCOMMANDS[name].verdict:
            wrong[name] = f"{verdict}: {seen}"
    assert not wrong, "\n".join(f"{name} is {verdict}" for name, verdict in wrong.items())


def test_the_page_is_correct_for_each_subcommand(
    tmp_path: Path, fresh_decube: Callable[[], str], fresh_etcd: Callable[[], str]
) -> None:
    names = [name for name in SUBCOMMANDS if name not in LONG]
    check(names, tmp_path, fresh_decube(), fresh_etcd())


@pytest.mark.slow
def test_the_page_is_correct_for_long_subcommands(
    tmp_path: Path, fresh_decube: Callable[[], str], fresh_etcd: Callable[[], str]
) -> None:
    check(list(LONG), tmp_path, fresh_decube(), fresh_etcd())
