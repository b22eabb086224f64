"""A program that follows the manual of 0.7.0 finds every name that it uses."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from tests.compatibility.interface import interface

if TYPE_CHECKING:
    from tests.compatibility.interface import Interface

RELEASED = json.loads((Path(__file__).parent / "released/148d583ca/interface.json").read_text())
# That manual shows these only as forms that are tolerated for older programs.
GONE_SETTINGS = ("jobs.notifications.", "snapshot.anonymous_")
GONE_PARTS = {"rest": {"SnapshotView": ["anonymous"]}}


@pytest.fixture(scope="module")
def today() -> Interface:
    return interface()


@pytest.mark.parametrize("area", sorted(RELEASED.keys() - {"settings", "errors"}))
def test_only_the_tolerated_names_are_missing(today: Interface, area: str) -> None:
    missing = {
        name: sorted(gone) if name in today[area] else "everything"
        for name, parts in RELEASED[area].items()
        if (gone := set(parts) - set(today[area].get(name, ())) - _texts(parts))
        or name not in today[area]
    }
    assert missing == GONE_PARTS.get(area, {})


def test_settings_keep_their_names_and_variables(today: Interface) -> None:
    changed = {key for key, _ in RELEASED["settings"].items() - today["settings"].items()}
    assert changed == {key for key in RELEASED["settings"] if key.startswith(GONE_SETTINGS)}


def test_errors_keep_their_codes(today: Interface) -> None:
    assert {code: today["errors"].get(code) for code in RELEASED["errors"]} == RELEASED["errors"]


def _texts(parts: list[Any]) -> set[str]:
    """Return the names of positional arguments, which only help texts show."""
    return {part for part in parts if part.isupper()}
