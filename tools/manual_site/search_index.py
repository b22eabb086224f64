"""Rewrites the site's search index, so that guides rank above the reference.

The theme has no weights for pages. It ranks matches in titles above those in text, earlier matches
above later ones, and keeps the order of the index for ties. So a page's title starts with its
name, and that of a section outside of the guides with its part and page.
"""

from __future__ import annotations

import html
import json
import re
from typing import TYPE_CHECKING, Any

from decube.manual.pages import PARTS
from decube.manual.search import GUIDES

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from decube.manual.pages import Page
    from tools.manual_site.navigation import Navigation


def rank_search_index(index: Path, pages: Mapping[str, Page], navigation: Navigation) -> None:
    """Rewrite the index in place."""
    content = json.loads(index.read_text(encoding="utf-8"))
    labels = {name: label for section in navigation.values() for name, label in section.items()}
    ranked: list[tuple[tuple[int, int], dict[str, Any]]] = []
    for item in content["items"]:
        name = item["location"].partition(".html")[0]
        part = pages[name].part if name in pages else "project"
        label, title = html.escape(labels.get(name, name)), item["title"]
        if item["level"] == 1:
            if not title.lower().startswith(name.replace("-", " ")):
                item["title"] = f"{name}: {title}"
            # With its name in all fields, a page wins against sections that start with that name.
            item["path"] = [*item["path"][:1], name]
            if name in pages:
                item["text"] = f"<p><code>decube manual {name}</code></p>{item['text']}"
        elif name == "cli":
            # Hundreds of subcommands, whose options repeat, would bury all other results.
            if not re.fullmatch(r"decube \S+", re.sub(r"<[^>]*>", "", title)):
                continue
            item["text"] = "".join(item["text"].partition("</p>")[:2])
        if item["level"] > 1 and part not in GUIDES:
            item["title"] = f"{part.capitalize()}, {label}: {title}"
        ranked.append(((0 if part in GUIDES else PARTS.index(part), item["level"]), item))
    items = [item for _, item in sorted(ranked, key=lambda pair: pair[0])]
    index.write_text(json.dumps(content | {"items": items}), encoding="utf-8")
