"""The software of others that the site contains: the generator's theme, and what that bundles."""

from __future__ import annotations

import re
from importlib.metadata import distribution
from typing import Final, NamedTuple

_THEME: Final = "zensical-ui"
_BUNDLED: Final = re.compile(r"Package: (.+)@(.+)\nLicense: (.+)\n(?:.+\n?)+")
_ICONS: Final = {
    "lucide": ("LICENSE", "ISC AND MIT"),
    "material": ("LICENSE", "Apache-2.0"),
    "fontawesome": ("LICENSE.txt", "CC-BY-4.0"),
}
"""The sets of icons that the theme's templates and style sheets take from."""
_UNLISTED: Final = ("preact", "preact-signals")
"""The theme's search is built on them, but its list of libraries lacks them and their versions."""


class Library(NamedTuple):
    """A library. `licence` is an SPDX expression, `notice` the text that must accompany it."""

    name: str
    version: str
    licence: str
    source: str
    notice: str


def list_libraries() -> list[Library]:
    """Return the libraries of the installed theme. Those with the same source are adjacent."""
    theme = distribution(_THEME)

    def read(name: str) -> str:
        return theme.locate_file(f"zensical_ui/templates/{name}").read_text(encoding="utf-8")

    source = f"https://pypi.org/project/{_THEME}/{theme.version}/"
    licence = theme.metadata["License-Expression"]
    own = Library(_THEME, theme.version, licence, source, theme.read_text("licenses/LICENSE") or "")
    bundled = [
        Library(*found.groups(), f"https://www.npmjs.com/package/{found[1]}/v/{found[2]}", found[0])
        for found in _BUNDLED.finditer(read("assets/javascripts/LICENSE"))
    ]
    if not bundled:
        raise SystemExit(f"manual: {_THEME} lists its libraries in another format: see {__file__}")
    icons = [
        Library(f"{name}-icons", theme.version, licence, source, read(f".icons/{name}/{file}"))
        for name, (file, licence) in _ICONS.items()
    ]
    notice = "License: MIT\nCopyright: Jason Miller and the Preact team\n"
    unlisted = [
        Library(f"{_THEME}-{name}", theme.version, "MIT", source, notice) for name in _UNLISTED
    ]
    return [own, *unlisted, *icons, *bundled]
