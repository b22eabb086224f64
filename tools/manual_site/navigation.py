"""The site's navigation, from the tables of the manual's first page, which is its only list."""

from __future__ import annotations

import posixpath
from typing import TYPE_CHECKING, Final

from decube.manual.pages import INDEX, LINK

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.manual.pages import Page

Navigation = dict[str, dict[str, str]]
"""The titles of pages by their names, in sections."""
DESIGN_NOTES: Final = "design"
FILES: Final = "files"
_PROJECT_PAGES: Final = ("changelog", "security", "architecture", "contributing")


def read_navigation(pages: Mapping[str, Page]) -> Navigation:
    """Return a section for each heading of the first page, and one for the project's own pages.

    A page stands where it is first linked in a first column, with the text of that link; else
    where it is first linked in another column, with its own title.
    """
    by_path = {str(page.path): page for page in pages.values()}
    links: list[tuple[str, Page, str]] = []
    for section in pages[INDEX].sections():
        for row in (line for line in section.text.splitlines() if line.startswith("|")):
            for link in LINK.finditer(row):
                path = posixpath.normpath(f"docs/{link['to'].partition('#')[0]}")
                if path in by_path:
                    is_entry = link.start() < row.find("|", 1) and "#" not in link["to"]
                    links.append((section.title, by_path[path], link["text"] if is_entry else ""))
    with_entry = {page.name for _, page, text in links if text}
    navigation: Navigation = {}
    for heading, page, text in links:
        if (text or page.name not in with_entry) and page.name not in _names(navigation):
            navigation.setdefault(heading, {})[page.name] = _label(text or page.title())
    rest = (name for name in _PROJECT_PAGES if name in pages and name not in _names(navigation))
    navigation.setdefault("Project", {}).update(
        {name: pages[name].title() for name in rest}
        | {FILES: "Examples and deployment files", DESIGN_NOTES: "Design notes"}
    )
    return navigation


def find_unlisted(pages: Mapping[str, Page], navigation: Navigation) -> list[str]:
    """Return a problem for each page of the manual that the navigation lacks."""
    listed = _names(navigation) | {INDEX}
    return [
        f"{page.path}: no table of docs/README.md links to it, so the navigation lacks it"
        for page in pages.values()
        if page.path.parts[0] == "docs" and page.part != "design" and page.name not in listed
    ]


def _names(navigation: Navigation) -> set[str]:
    return {name for section in navigation.values() for name in section}


def _label(text: str) -> str:
    text = text.replace("`", "")
    return (
        text if text.startswith(("etcd", "envtest", "e2d", "k3s")) else text[0].upper() + text[1:]
    )
