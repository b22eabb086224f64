"""Writes the generator's input: the pages, and the files that they link to.

The pages are written for a repository's browser: in folders, in CommonMark, and with links to any
file. The site is flat, so that a page's address follows from its name. Files that users need get
a page each. A link to another file of the source tree becomes its path.
"""

from __future__ import annotations

import posixpath
import re
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Final

from decube.manual.pages import LINK, mark_code, split_code
from decube.manual.search import is_searched
from tools.manual_site.navigation import DESIGN_NOTES, FILES

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.manual.pages import Page

_FILE_FOLDERS: Final = ("examples", "deploy", "config", "proto")
_PICTURES: Final = (".png", ".svg")
_LANGUAGES: Final = {".service": "ini", ".proto": "protobuf", ".yaml": "yaml", ".json": "json"}
_NOT_SEARCHED: Final = "---\nsearch:\n  exclude: true\n---\n\n"
_ITEM: Final = re.compile(r"([-*]|\d+\.) +")
_CODE_SPAN: Final = re.compile(r"(`+)(?:(?!\n\n).)+?\1", re.DOTALL)


def list_files(root: Path) -> list[str]:
    """Return the files other than pages that the site contains."""
    found = [file for folder in _FILE_FOLDERS for file in sorted((root / folder).rglob("*"))]
    found += sorted(file for file in (root / "docs").rglob("*") if file.suffix in _PICTURES)
    files = (file for file in found if file.is_file() and "__pycache__" not in file.parts)
    return [file.relative_to(root).as_posix() for file in files]


class Sources:
    """The input for the pages of a source tree. `problems` has the links to missing files."""

    def __init__(self, root: Path, pages: Mapping[str, Page]) -> None:
        self.problems: list[str] = []
        self._root = root
        self._pages = pages
        self._files = list_files(root)
        self._shown_files = [file for file in self._files if not file.endswith(_PICTURES)]
        self._targets = {
            **{str(folder): f"{FILES}.md#{_folder_anchor(folder)}" for folder in self._folders()},
            "docs/internals/design": f"{DESIGN_NOTES}.md",
            **{file: _download_path(file) for file in self._files},
            **{file: _file_page(file) for file in self._shown_files},
            **{str(page.path): f"{page.name}.md" for page in pages.values()},
        }

    def write(self, directory: Path) -> None:
        """Write all pages and files into a directory."""
        for file in self._files:
            copy = directory / _download_path(file)
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes((self._root / file).read_bytes())
        for name, text in self._texts():
            (directory / name).write_text(text, encoding="utf-8")

    def _texts(self) -> Iterator[tuple[str, str]]:
        notes = [page for page in self._pages.values() if page.part == "design"]
        listed = "".join(f"- [{page.title()}]({page.name}.md)\n" for page in notes)
        yield f"{DESIGN_NOTES}.md", f"{_NOT_SEARCHED}# Design notes\n\n{listed}"
        yield f"{FILES}.md", "".join(self._list_of_files())
        for file in self._shown_files:
            yield _file_page(file), self._show_file(file)
        for page in self._pages.values():
            runs = split_code(indent_lists(page.read()))
            text = "".join(
                run if is_code else self._relink(_unescape_bars(run), page) for run, is_code in runs
            )
            yield f"{page.name}.md", text if is_searched(page) else _NOT_SEARCHED + text

    def _folders(self) -> list[PurePosixPath]:
        parents = (reversed(PurePosixPath(file).parents[:-1]) for file in self._shown_files)
        return list(dict.fromkeys(folder for folders in parents for folder in folders))

    def _list_of_files(self) -> Iterator[str]:
        yield "# Examples and deployment files\n"
        for folder in self._folders():
            yield f"\n{'##' if len(folder.parts) == 1 else '###'} {folder}\n\n"
            for file in map(PurePosixPath, self._shown_files):
                if file.parent == folder:
                    yield f"- [{file.name}]({_file_page(str(file))})\n"

    def _show_file(self, file: str) -> str:
        path = PurePosixPath(file)
        text = (self._root / file).read_text(encoding="utf-8", errors="replace")
        download = f'<a href="{_download_path(file)}" download="{path.name}">Download</a>'
        block = f"``````{_LANGUAGES.get(path.suffix, 'text')}\n{text.rstrip()}\n``````"
        return f"{_NOT_SEARCHED}# {file}\n\n{download}\n\n{block}\n"

    def _relink(self, prose: str, page: Page) -> str:
        spans = [range(*span.span()) for span in _CODE_SPAN.finditer(prose)]

        def replace(link: re.Match[str]) -> str:
            target, _, anchor = link["to"].partition("#")
            if not target or ":" in target or any(link.start() in span for span in spans):
                return link[0]
            path = posixpath.normpath(page.path.parent / target)
            if path in self._targets:
                is_page = path.endswith(".md") and anchor
                address = f"{self._targets[path]}#{anchor}" if is_page else self._targets[path]
                return f"{link['image']}[{link['text']}]({address})"
            if not (self._root / path).exists():
                self.problems.append(f"{page.path}: {link['to']} does not exist")
            is_named = link["text"].strip("`/") == path
            return link["text"] if is_named else f"{link['text']} (`{path}` in the source)"

        return LINK.sub(replace, prose)


def indent_lists(text: str) -> str:
    """Rewrite CommonMark's lists for Python-Markdown.

    That wants four spaces for each level, and an empty line before a list and around the blocks
    of an item.
    """
    lines: list[str] = []
    columns: list[int] = []  # where the content of each open item starts
    was_code = False
    has_blocks = False  # whether the last item has more than one paragraph
    for line, is_code in mark_code(text):
        content = line.lstrip(" ")
        indent = len(line) - len(content)
        follows_text = bool(lines and lines[-1].strip())
        if not content.strip():
            lines.append("\n")
            was_code = is_code
            continue
        # Four more spaces make a block of code too.
        is_indented = indent >= (columns[-1] if columns else 0) + 4
        item = None if is_code or is_indented else _ITEM.match(content)
        if item and follows_text and not columns and item[1] not in ("-", "*", "1."):
            item = None  # a sentence that ends with a number
        is_boundary = is_code != was_code
        was_in_list = bool(columns)
        if item or is_boundary or not (follows_text or is_code):
            columns = [column for column in columns if column <= indent]
        if follows_text and (is_boundary or (item and (has_blocks or not was_in_list))):
            lines.append("\n")
        extra = max(indent - (columns[-1] if columns else 0), 0) if is_code or not columns else 0
        lines.append(" " * (4 * len(columns) + (0 if item else extra)) + content)
        if item:
            columns.append(indent + item.end())
        has_blocks = not item and (has_blocks or is_boundary or not follows_text)
        was_code = is_code
    return "".join(lines)


def _unescape_bars(prose: str) -> str:
    """In a table's code spans, CommonMark needs a backslash that Python-Markdown would show."""

    def unescape(row: re.Match[str]) -> str:
        return _CODE_SPAN.sub(lambda span: span[0].replace("\\|", "|"), row[0])

    return re.sub(r"(?m)^\|.*", unescape, prose)


def _file_page(file: str) -> str:
    return re.sub(r"\W", "-", file) + ".md"


def _download_path(file: str) -> str:
    """Return where a file is in the site. The generator would take Markdown for a page."""
    return f"{FILES}/{file}" + (".txt" if file.endswith(".md") else "")


def _folder_anchor(folder: PurePosixPath) -> str:
    return re.sub(r"[^\w-]", "", str(folder).lower())
