"""The groups of specs outside of Conformance that a lab can run. Each is a file in `groups/`."""

from __future__ import annotations

import re
import tomllib
from pathlib import Path
from typing import Final

import msgspec

_DIRECTORY: Final = Path(__file__).with_name("groups")


class Exclusion(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A regular expression for the names of specs that are left out, and why they are."""

    pattern: str
    reason: str


class SpecGroup(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Ginkgo's label filter, and regular expressions for the names of the specs that it selects."""

    labels: str = ""
    focus: tuple[str, ...] = ("",)
    skip: tuple[Exclusion, ...] = ()

    def includes(self, name: str) -> bool:
        """Return whether a spec's name matches one `focus` and no `skip`."""
        is_focused = any(re.search(pattern, name) for pattern in self.focus)
        return is_focused and not any(re.search(skip.pattern, name) for skip in self.skip)


def group_names() -> list[str]:
    """Return the names of all groups."""
    return sorted(file.stem for file in _DIRECTORY.glob("*.toml"))


def read_group(name: str) -> SpecGroup:
    """Return one of the groups of `group_names`."""
    return msgspec.convert(tomllib.loads((_DIRECTORY / f"{name}.toml").read_text()), SpecGroup)
