"""The Markdown pages of the manual, by their names.

The name of a page is that of its file, in lower case and without `.md`. A source tree is read in
place. A package has a copy in `markdown/`, with the same layout (`tools/manual.py`).

The build imports this module before anything is installed, so it needs only the standard library.
"""

from __future__ import annotations

import re
from collections import Counter
from itertools import groupby
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterator

PACKAGED: Final = Path(__file__).resolve().parent / "markdown"
INDEX: Final = "index"
PARTS: Final = (
    "start",
    "guides",
    "operate",
    "migrate",
    "reference",
    "project",
    "internals",
    "design",
)
"""The parts of the manual. Searches prefer the earlier ones."""
LINK: Final = re.compile(r"(?P<image>!?)\[(?P<text>(?:[^\[\]]|\[[^\]]*\])*)\]\((?P<to>[^)\s]+)\)")
REFERENCE: Final = re.compile(r"`decube manual ([a-z0-9-]+)(?:#([\w-]+))?`")
"""How a message names a page and a section."""
_HEADING: Final = re.compile(r"(#{1,6}) +(.+?) *")
_FENCE: Final = re.compile(r" *(`{3,})([^`]*)")


class Section(NamedTuple):
    """A heading, and the text from it up to the next heading of any level."""

    level: int
    title: str
    anchor: str
    text: str


class Page(NamedTuple):
    """A page. `path` is relative to `root`, as in the source tree."""

    name: str
    root: Path
    path: PurePosixPath

    @property
    def part(self) -> str:
        """One of `PARTS`. Files outside of their folders, such as the changelog, are `project`."""
        return next((name for name in reversed(self.path.parent.parts) if name in PARTS), "project")

    def read(self) -> str:
        """Return its Markdown."""
        return (self.root / self.path).read_text(encoding="utf-8")

    def title(self) -> str:
        """Return its first heading."""
        return next((section.title for section in self.sections()), self.name)

    def sections(self) -> Iterator[Section]:
        """Yield its sections, with the anchors that GitHub gives them."""
        seen: Counter[str] = Counter()
        current: Section | None = None
        lines: list[str] = []
        for line, is_code in mark_code(self.read()):
            if not is_code and (heading := _HEADING.fullmatch(line.rstrip("\n"))):
                if current is not None:
                    yield current._replace(text="".join(lines))
                title = LINK.sub(r"\g<text>", heading[2]).replace("`", "")
                slug = re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-")
                anchor = f"{slug}-{seen[slug]}" if seen[slug] else slug
                seen[slug] += 1
                current, lines = Section(len(heading[1]), title, anchor, ""), []
            lines.append(line)
        if current is not None:
            yield current._replace(text="".join(lines))

    def read_section(self, anchor: str) -> str | None:
        """Return the Markdown of a section with its subsections, or None."""
        found: list[Section] = []
        for section in self.sections():
            if found and section.level <= found[0].level:
                break
            if found or section.anchor == anchor:
                found.append(section)
        return "".join(section.text for section in found) or None


def default_root() -> Path:
    """Return the source tree that this module is in, or else the package's copy of the pages."""
    source = PACKAGED.parent.parent.parent.parent
    is_source = (source / "docs").is_dir() and (source / "src/decube").is_dir()
    return source if is_source else PACKAGED


def list_pages(root: Path) -> list[Page]:
    """Return the pages below a root, by part and name."""
    files = (*root.glob("*.md"), *root.glob("docs/**/*.md"))
    paths = (PurePosixPath(file.relative_to(root).as_posix()) for file in files)
    pages = (Page(name_of(path), root, path) for path in paths)
    return sorted(pages, key=lambda page: (PARTS.index(page.part), page.name))


def find_pages(root: Path | None = None) -> dict[str, Page]:
    """Return the pages by their names."""
    return {page.name: page for page in list_pages(root or default_root())}


def name_of(path: PurePosixPath) -> str:
    """Return the name of a page. The README of a folder has the name of the folder."""
    if path.name != "README.md" or not path.parent.name:
        return path.stem.lower()
    return INDEX if path.parent.name == "docs" else path.parent.name


def site_path(name: str, anchor: str = "") -> str:
    """Return the address of a page or section, relative to that of a server."""
    return "manual/" + ("" if name == INDEX else f"{name}.html") + (anchor and f"#{anchor}")


def mark_code(text: str) -> Iterator[tuple[str, bool]]:
    """Yield each line with its end, and whether it belongs to a fenced block."""
    opening = ""
    for line in text.splitlines(keepends=True):
        fence = _FENCE.fullmatch(line.rstrip())
        yield line, bool(opening or fence)
        if fence and not opening:
            opening = fence[1]
        elif fence and not fence[2] and len(fence[1]) >= len(opening):
            opening = ""


def split_code(text: str) -> list[tuple[str, bool]]:
    """Split Markdown into runs of prose and of fenced blocks."""
    runs = groupby(mark_code(text), key=lambda marked: marked[1])
    return [("".join(line for line, _ in lines), is_code) for is_code, lines in runs]
