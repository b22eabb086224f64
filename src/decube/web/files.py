"""The static files of the web page.

Its own modules are in `pages/`. The build adds the libraries of other projects to `libraries/`
(`tools/web_libraries.py`), which the modules find next to their own directories.

The URL of a file contains a hash of all files, so that browsers can cache it and a page never
mixes two versions.
"""

from __future__ import annotations

import functools
import gzip
import re
import zlib
from pathlib import Path
from posixpath import dirname, normpath
from string import Template
from typing import Final, NamedTuple

PAGES: Final = Path(__file__).parent / "pages"
LIBRARIES: Final = Path(__file__).parent / "libraries"
START: Final = "start.js"
_MAIN_VIEWS: Final = ("objects", "object", "jobs")
_IMPORT: Final = re.compile(r'^(?:import|export|\}) .*from "([^"]+)";$', re.MULTILINE)
_VERSION: Final = re.compile(r"v[0-9a-f]{8}")
_MEDIA_TYPES: Final = {
    ".js": b"text/javascript; charset=utf-8",
    ".css": b"text/css; charset=utf-8",
    ".svg": b"image/svg+xml",
}


class PageFile(NamedTuple):
    """A file as it is served."""

    content: bytes
    media_type: bytes
    etag: bytes


def is_complete() -> bool:
    """Return whether the build added the libraries."""
    return (LIBRARIES / "VERSION").is_file()


@functools.cache
def _file_paths() -> dict[str, Path]:
    own = {path.relative_to(PAGES).as_posix(): path for path in PAGES.rglob("*.*")}
    libraries = {f"libraries/{path.name}": path for path in LIBRARIES.glob("*.*")}
    return {name: path for name, path in (own | libraries).items() if path.suffix in _MEDIA_TYPES}


@functools.cache
def frame() -> Template:
    """Return the HTML template of the navigation, with the lists for `preload` in `start.js`."""
    html = (PAGES / "frame.html").read_text(encoding="utf-8")
    for view in _MAIN_VIEWS:
        names = (name for name in _with_imports(f"views/{view}.js") if name not in start_modules())
        html += f'<template id="modules-of-{view}" data-names="{" ".join(names)}"></template>\n'
    return Template(html)


@functools.cache
def style() -> str:
    """Return the style sheets, which are inlined so that the page renders at once."""
    sheets = [PAGES / "style.css", *sorted(PAGES.glob("styles/*.css"))]
    return "".join(sheet.read_text(encoding="utf-8") for sheet in sheets)


@functools.cache
def start_modules() -> tuple[str, ...]:
    """Return the transitive imports of `start.js`, for `modulepreload` links."""
    return _with_imports(START)


def _with_imports(root: str) -> tuple[str, ...]:
    paths = _file_paths()
    modules = [root]
    for name in modules:
        for target in _IMPORT.findall(paths[name].read_text(encoding="utf-8")):
            module = normpath(f"{dirname(name)}/{target}").lstrip("/")
            if module in paths and module not in modules:
                modules.append(module)
    return tuple(modules)


@functools.cache
def version() -> str:
    """Return a hash of all files, computed at the first call."""
    etags = b"".join(_load(path).etag for path in _file_paths().values())
    return f"v{zlib.crc32(etags):08x}"


def page_file(name: str) -> tuple[PageFile, bool] | None:
    """Return a file by its path below `/web`, and whether its URL is immutable; or None."""
    first, _, rest = name.partition("/")
    has_version = _VERSION.fullmatch(first) is not None
    path = _file_paths().get(rest if has_version else name)
    return None if path is None else (_load(path), has_version and first == version())


@functools.lru_cache(maxsize=256)
def compressed(file: PageFile) -> bytes:
    """Return a file compressed with gzip. Computed at the first request, then cached."""
    return gzip.compress(file.content, mtime=0)


def _load(path: Path) -> PageFile:
    return _read(path, path.stat().st_mtime_ns)


@functools.lru_cache(maxsize=256)
def _read(path: Path, _modified: int) -> PageFile:
    content = path.read_bytes()
    return PageFile(
        content,
        _MEDIA_TYPES[path.suffix],
        b'"%08x"' % zlib.crc32(content),
    )
