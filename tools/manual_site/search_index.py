"""Gives the site the ranking of `decube manual`: weights in its index, and `search.js`."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import TYPE_CHECKING, Any

from decube.manual import questions
from decube.manual.pages import INDEX
from decube.manual.search import WEIGHTS, read_tasks, weight_of

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.manual.pages import Page


def rank_search(site: Path, pages: Mapping[str, Page]) -> None:
    """Rewrite the index of a built site, and make its pages start our script for the theme's."""
    index = site / "search.json"
    content = json.loads(index.read_text(encoding="utf-8"))
    content["items"] = _weigh(content["items"], pages)
    index.write_text(json.dumps(content), encoding="utf-8")

    (worker,) = site.glob("assets/javascripts/workers/search.*.js")
    engine = worker.relative_to(site).as_posix()
    settings = {
        "engine": engine,
        "fillers": sorted(questions.FILLERS),
        "synonyms": questions.SYNONYMS,
        "word": questions.WORD,
        "stem": questions.STEM,
        "weights": WEIGHTS,
    }
    script = Path(__file__).with_name("search.js").read_text(encoding="utf-8")
    (site / "search.js").write_text(f"const SETTINGS = {json.dumps(settings)};\n{script}", "utf-8")
    for page in site.glob("*.html"):
        page.write_bytes(page.read_bytes().replace(f'{engine}"'.encode(), b'search.js"'))


def _weigh(items: list[dict[str, Any]], pages: Mapping[str, Page]) -> list[dict[str, Any]]:
    tasks = read_tasks(pages[INDEX])
    titles = {name: page.title() for name, page in pages.items()}
    weighed = []
    for item in items:
        name, is_first = item["location"].partition(".html")[0], item["level"] == 1
        if name == "cli" and not is_first:
            # Hundreds of subcommands, whose options repeat, would bury all other results.
            if not re.fullmatch(r"decube \S+", re.sub(r"<[^>]*>", "", item["title"])):
                continue
            item["text"] = "".join(item["text"].partition("</p>")[:2])
        task = tasks.get(item["location"].replace(".html", ""), "")
        part = pages[name].part if name in pages else "project"
        item["heading"] = f"{item['title']} {task} {name if is_first else ''}"
        item["page"] = titles.get(name, "")
        item["weight"] = weight_of(part, is_first=is_first, has_task=bool(task))
        weighed.append(item)
    return weighed
