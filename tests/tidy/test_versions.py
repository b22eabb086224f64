"""The product has one version, and its tools are pinned."""

from __future__ import annotations

import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def test_the_crates_have_no_version_of_their_own() -> None:
    """With one, each release would compile the core anew, and two places could disagree."""
    packages = [
        tomllib.loads(path.read_text())["package"] for path in ROOT.glob("crates/*/Cargo.toml")
    ]
    assert packages
    assert [package["name"] for package in packages if "version" in package] == []


def test_development_tools_are_pinned_exactly() -> None:
    groups = tomllib.loads((ROOT / "pyproject.toml").read_text())["dependency-groups"]
    lines = [line for group in groups.values() for line in group if isinstance(line, str)]
    loose = [line for line in lines if "==" not in line]
    assert not loose
