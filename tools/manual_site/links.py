"""Checks the links of a built site, as a browser would follow them."""

from __future__ import annotations

import html
import re
from typing import TYPE_CHECKING, Final
from urllib.parse import unquote, urlsplit

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

_REFERENCE: Final = re.compile(r'<(\w+)\s[^<>]*?(?<![\w-])(?:href|src)="([^"]*)"')
_ID: Final = re.compile(r'<\w+[^<>]*?\sid="([^"]*)"')


def find_broken_links(site: Path) -> Iterator[tuple[str, str]]:
    """Yield the name of a page, and what is wrong with one of its links. The site is flat."""
    texts = {page.name: page.read_text(encoding="utf-8") for page in sorted(site.glob("*.html"))}
    anchors = {name: {"", *_ID.findall(text)} for name, text in texts.items()}
    files = {file.relative_to(site).as_posix() for file in site.rglob("*") if file.is_file()}
    for name, text in texts.items():
        for tag, address in dict.fromkeys(_REFERENCE.findall(text)):
            url = urlsplit(html.unescape(address))
            target = unquote(url.path).removeprefix("./") if url.path else name
            target = "index.html" if target in ("", ".") else target
            if url.scheme or url.netloc:
                if tag != "a" and url.scheme != "data":
                    yield name.removesuffix(".html"), f"{address} would be loaded from outside"
            elif target not in files:
                yield name.removesuffix(".html"), f"{address} is not in the site"
            elif unquote(url.fragment) not in anchors.get(target, {""}):
                problem = f"{target.removesuffix('.html')} has no section #{url.fragment}"
                yield name.removesuffix(".html"), problem
