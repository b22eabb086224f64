"""Programs written for a released version find everything that they used."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from tests.compatibility.interface import interface

if TYPE_CHECKING:
    from tests.compatibility.interface import Interface

RELEASED = {
    file.parent.name: json.loads(file.read_text())
    for file in sorted(Path(__file__).parent.glob("released/*/interface.json"))
}
CODES = ("settings", "errors")


@pytest.fixture(scope="module")
def today() -> Interface:
    return interface()


@pytest.mark.parametrize(
    ("commit", "area"),
    [(commit, area) for commit, areas in RELEASED.items() for area in areas if area not in CODES],
)
def test_nothing_of_the_released_interface_is_missing(
    today: Interface, commit: str, area: str
) -> None:
    missing = {
        name: sorted(gone) if name in today[area] else "everything"
        for name, parts in RELEASED[commit][area].items()
        if (gone := set(parts) - set(today[area].get(name, ())) - _texts(parts))
        or name not in today[area]
    }
    assert not missing


@pytest.mark.parametrize("commit", RELEASED)
@pytest.mark.parametrize("area", CODES)
def test_released_settings_and_errors_keep_their_names_and_codes(
    today: Interface, commit: str, area: str
) -> None:
    assert {name: today[area].get(name) for name in RELEASED[commit][area]} == RELEASED[commit][
        area
    ]


def _texts(parts: list[Any]) -> set[str]:
    """Return the names of positional arguments, which only help texts show."""
    return {part for part in parts if part.isupper()}
