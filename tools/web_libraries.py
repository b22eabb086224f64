"""Fetches the JavaScript libraries of the web page.

    python tools/web_libraries.py

They are ES modules from npm, pinned by version and hash. So the build needs neither Node nor a
bundler, and the page no other site. The files go to `src/decube/parts/web/libraries/`, which
the wheel contains. `NPM_CONFIG_REGISTRY` names another registry.
"""

from __future__ import annotations

import base64
import hashlib
import io
import os
import sys
import tarfile
import urllib.request
from pathlib import Path
from typing import Final, NamedTuple

OUT: Final = Path(__file__).resolve().parent.parent / "src/decube/parts/web/libraries"
STAMP: Final = OUT / "VERSION"
REGISTRY: Final = "https://registry.npmjs.org"
_TIMEOUT_S: Final = 30


class Library(NamedTuple):
    """A package, the SHA-512 of its archive, and its files by their new names."""

    name: str
    version: str
    digest: str
    files: dict[str, str]


LIBRARIES: Final = (
    # Draws the page: 6 kB compressed, and maintained since 2015.
    Library(
        "preact",
        "11.3.0",
        "wVrk8JgYg6prRFvdGssPI+ZDFNKc5sAlihtovQ/9ZiLYgqctQMGCzlXuPUeYuAO7WwjTPLhvsrD+xMrHZqdKfg==",
        {
            "dist/preact.mjs": "preact.js",
            "hooks/dist/hooks.mjs": "hooks.js",
            "LICENSE": "preact.LICENSE",
        },
    ),
    # Its templates need no compiler.
    Library(
        "htm",
        "3.1.1",
        "983Vyg8NwUE7JkZ6NmOqpCZ+sh1bKv2iYTlUkzlWmA5JD2acKoxd4KVxbMmxX/85mtfdnDmTFoNKcg5DGAvxNQ==",
        {"dist/htm.mjs": "htm.js", "LICENSE": "htm.LICENSE"},
    ),
    # Charts, loaded when one is shown.
    Library(
        "uplot",
        "1.6.32",
        "KIMVnG68zvu5XXUbC4LQEPnhwOxBuLyW1AHtpm6IKTXImkbLgkMy+jabjLgSLMasNuGGzQm/ep3tOkyTxpiQIw==",
        {
            "dist/uPlot.esm.js": "uplot.js",
            "dist/uPlot.min.css": "uplot.css",
            "LICENSE": "uplot.LICENSE",
        },
    ),
    # The terminal, loaded when one is opened.
    Library(
        "@xterm/xterm",
        "6.0.0",
        "TQwDdQGtwwDt+2cgKDLn0IRaSxYu1tSUjgKarSDkUM0ZNiSRXFpjxEsvc/Zgc5kq5omJ+V0a8/kIM2WD3sMOYg==",
        {"lib/xterm.mjs": "xterm.js", "css/xterm.css": "xterm.css", "LICENSE": "xterm.LICENSE"},
    ),
)


def archive_of(library: Library) -> bytes:
    """Download a package and check its hash."""
    registry = os.environ.get("NPM_CONFIG_REGISTRY", REGISTRY).rstrip("/")
    if not registry.startswith(("http://", "https://")):
        raise SystemExit(f"web-libraries: NPM_CONFIG_REGISTRY is not a web address: {registry}")
    file = f"{library.name.rpartition('/')[2]}-{library.version}.tgz"
    url = f"{registry}/{library.name}/-/{file}"
    try:
        with urllib.request.urlopen(url, timeout=_TIMEOUT_S) as response:  # noqa: S310 - checked above
            content: bytes = response.read()
    except OSError as error:
        raise SystemExit(
            f"web-libraries: {url} cannot be read: {error}\n"
            "  NPM_CONFIG_REGISTRY=URL uses another npm registry"
        ) from error
    found = base64.b64encode(hashlib.sha512(content).digest()).decode()
    if found != library.digest:
        raise SystemExit(f"web-libraries: {url} has another content than expected: {found}")
    return content


def add(library: Library) -> None:
    """Write the files of a package."""
    with tarfile.open(fileobj=io.BytesIO(archive_of(library))) as archive:
        for source, name in library.files.items():
            member = archive.extractfile(f"package/{source}")
            if member is None:
                raise SystemExit(f"web-libraries: {library.name} has no {source}")
            text = member.read().decode()
            # Browsers find modules by their path.
            text = text.replace('from"preact"', 'from"./preact.js"')
            lines = text.splitlines(keepends=True)
            kept = [line for line in lines if not line.startswith("//# sourceMappingURL=")]
            (OUT / name).write_text("".join(kept))


def main() -> None:
    """Fetch all libraries unless these versions are there."""
    current = "\n".join(f"{library.name} {library.version}" for library in LIBRARIES)
    if STAMP.exists() and STAMP.read_text() == current:
        return
    OUT.mkdir(parents=True, exist_ok=True)
    for library in LIBRARIES:
        add(library)
    STAMP.write_text(current)
    print(f"web-libraries: {', '.join(current.splitlines())}", file=sys.stderr)


if __name__ == "__main__":
    main()
