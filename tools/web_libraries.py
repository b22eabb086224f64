"""Fetches the JavaScript libraries of the web page.

    python tools/web_libraries.py

They are ES modules from npm, pinned by version and hash. So the build needs neither Node nor a
bundler, and the page no other site. The files go to `src/decube/web/libraries/`, which
the wheel contains. `NPM_CONFIG_REGISTRY` names another registry.
"""

from __future__ import annotations

import base64
import hashlib
import io
import os
import re
import sys
import tarfile
import urllib.request
from pathlib import Path
from typing import Final, NamedTuple

OUT: Final = Path(__file__).resolve().parent.parent / "src/decube/web/libraries"
STAMP: Final = OUT / "VERSION"
REGISTRY: Final = "https://registry.npmjs.org"
_TIMEOUT_S: Final = 30


class Library(NamedTuple):
    """A package, the SHA-512 of its archive, and its files by their new names."""

    name: str
    version: str
    digest: str
    files: dict[str, str]


def _stem(package: str) -> str:
    """Return the name of a package's files without their suffix: `codemirror-view`."""
    return package.removeprefix("@").replace("/", "-")


def _single_module(name: str, version: str, digest: str, module: str = "dist/index.js") -> Library:
    files = {module: f"{_stem(name)}.js", "LICENSE": f"{_stem(name)}.LICENSE"}
    return Library(name, version, digest, files)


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
    # The parser of the YAML editor, loaded for the first edit.
    _single_module(
        "js-yaml",
        "5.7.1",
        "PNOJ0BahUSTrTOBgSMHm/mkKDAhosUkmomjUu7QiAawvmLHserwKO4BLntNOmHIhGD5qWXvI7a8vGTmdJQifqA==",
        "dist/browser/js-yaml.esm.min.mjs",
    ),
    # CodeMirror, the editor, and all that it imports. Loaded when YAML is shown.
    _single_module(
        "@codemirror/commands",
        "6.11.2",
        "NbH6Q9lmcXvf9s5/mMJIwL2Hjl2NEdsN/dDlezGnaFOQgNZ59dT7ndKUf21/PIjJacD/Ti2Ifi4TsBkO6WHvsg==",
    ),
    _single_module(
        "@codemirror/lang-yaml",
        "6.1.4",
        "JbApYqMivIa6ZwP8kCqqAU70QVehZqypbf8wpsdFh1GpPjEdJD54plnduHpd4SgsTdrWoTo2xJdCS1BpE6yBxw==",
    ),
    _single_module(
        "@codemirror/language",
        "6.13.2",
        "Psnb2wz2vlSl+N/phwQr9gVGNK8qqc/3xt88OKZNvP0xW5gYTvXDVym4yF59/ZeXjXs0LTmdVDYy5P+PQ9D+CQ==",
    ),
    _single_module(
        "@codemirror/lint",
        "6.9.8",
        "qNvtcE73xUto/D1RvtgSRI4A1Hg8ekxlvtZpjHpdpisLBnhyu82EUEJMEgaxkjuQCA8vqnrylENWKOsEDCOHcw==",
    ),
    _single_module(
        "@codemirror/search",
        "6.7.3",
        "pD3bONMUhzkg4+cTpk3mkh3UAveJbZ5fhqPlRhYsP7mgBPEGhyy+8aUvy7Nggsc8MlZMkS1SKGzC7iFGh4YkUw==",
    ),
    _single_module(
        "@codemirror/state",
        "6.7.6",
        "kAz+AncRtKuIknedxT1bq4XwXv4UowhbkHU1myPrtVb/jZtImWuV5BXzv5vK6i3kYACsdiZiQKFQQ5Mq7elW8w==",
    ),
    _single_module(
        "@codemirror/streamparser",
        "6.0.0",
        "JTFPF6xrfjt0mnfGPgzcLiMwYmvIyNaoizp8BYzv8FE8KrT6GBGDZ190rtt+O7Wke3gG/MFHyiY9YGNeimof4w==",
    ),
    _single_module(
        "@codemirror/view",
        "6.45.0",
        "vOqTSLzh1DtCb+kz+EF5EMfcYJflcz+O9xK8P7WhgsaROWe2UnepuvYqhDJYykxAZbxvbCIn2Zw4UYRiY1gPFg==",
    ),
    _single_module(
        "@lezer/common",
        "1.5.7",
        "3+3PN+M/3xSjrlQz8/wBPOl+JYGJ+G37ZszHfnhphFwj41qPUPxsz4WEic3ZyVpL23rX1qefaGqz0lA7jGUqwg==",
    ),
    _single_module(
        "@lezer/highlight",
        "1.2.5",
        "O1GMVKgtf5YspFaRzpmqkVgMtIk2HG9uMAbH6wdAIdNh3TVzCsch/+cRi+6l2//UGDKe6NB9BW3cvuR5ezMQ0w==",
    ),
    _single_module(
        "@lezer/lr",
        "1.4.15",
        "BHFOZIwX7fs1F7UMzJgjQTLy9JC+lSiKlh7LsX2fbfhENCe9Nh+nFRwgY9l95fU/hhXX9py1lzcC9rZj4q2biQ==",
    ),
    _single_module(
        "@lezer/yaml",
        "1.1.0",
        "BQYEPmT/2aOJM5mJ0dwDmGp33CyQb9XBAEh389zSnsvO/4WgPx1HGNqz5ZwP8hYkZaDNf757XyHIjAf2gUu49w==",
    ),
    _single_module(
        "@marijn/find-cluster-break",
        "1.0.4",
        "Wy0V7+SGUjnF9/TkiM1hKVDPj7jKXduPNboMVtHTA8dySMURWqfg/JZ9E2Sq8JgSJmkl7k7Qe9FLeMSrSraWmQ==",
        "src/index.js",
    ),
    _single_module(
        "crelt",
        "1.0.7",
        "aK6BbWfhf4U/wCcLHKPJl/xa6VkVstRaPywWtMKGwuOLc/wZTyQYuoxgvZnNsBvv7Kg3YTBQYYBCggcviQczuA==",
        "index.js",
    ),
    _single_module(
        "style-mod",
        "4.1.5",
        "WQ2llCZa9sZSkJA+aOwpg5DkfbAXFKGh//t3MRTBeruFiSBC+GXUmbBzrw3bXyboCWAbtCW9InDfBsXrRD/rAg==",
        "src/style-mod.js",
    ),
    _single_module(
        "w3c-keyname",
        "2.2.8",
        "dpojBhNsCNN7T82Tm7k26A6G9ML3NkhDsnw9n/eoxSRlVBB4CEtIQ/KTCLI2Fwf3ataSXRhYFkQi3SlnFwPvPQ==",
        "index.js",
    ),
)
_IMPORT: Final = re.compile(
    rf"""\bfrom ?["']({"|".join(re.escape(library.name) for library in LIBRARIES)})["']"""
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
            text = _IMPORT.sub(lambda found: f'from"./{_stem(found[1])}.js"', text)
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
