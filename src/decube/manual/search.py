"""Finds the sections of the manual that contain some words."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.manual.pages import INDEX, LINK, PARTS

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from decube.manual.pages import Page

GUIDES: Final = ("start", "operate", "migrate")


class Match(NamedTuple):
    """A section. `name` is what `decube manual` takes to show it."""

    name: str
    title: str


def is_searched(page: Page) -> bool:
    """Return whether searches cover a page. Design notes would bury the guides."""
    return page.part != "design" and page.name != INDEX


def search(pages: Iterable[Page], words: Sequence[str]) -> list[Match]:
    """Return the sections in which each word begins some word.

    Guides come first, then sections with the words in their titles, then those that repeat them.
    """
    patterns = [re.compile(rf"(?<![^\W_]){re.escape(word)}", re.IGNORECASE) for word in words]
    ranked = []
    for page in filter(is_searched, pages):
        sections = list(page.sections())
        for section in sections:
            is_first = section is sections[0]
            title = section.title if is_first else f"{sections[0].title}: {section.title}"
            text = f"{page.name} {title} " + LINK.sub(r"\g<text>", section.text)
            counts = [len(pattern.findall(text)) for pattern in patterns]
            if all(counts):
                rank = (
                    0 if page.part in GUIDES else PARTS.index(page.part),
                    -sum(bool(pattern.search(section.title)) for pattern in patterns),
                    -sum(bool(pattern.search(f"{page.name} {title}")) for pattern in patterns),
                    -min(counts, default=0),
                )
                name = page.name if is_first else f"{page.name}#{section.anchor}"
                ranked.append((rank, Match(name, title)))
    return [match for _, match in sorted(ranked)]
