"""Finds the sections of the manual that answer a question.

The ranking is BM25 with weights for fields and parts, and a bonus for having more of the question's
terms. `tools/manual_site/search.js` does the same for the site, with these weights.
"""

from __future__ import annotations

import math
from collections import Counter
from pathlib import PurePosixPath
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.manual.pages import INDEX, LINK, name_of
from decube.manual.questions import terms_of_question, terms_of_text

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from decube.manual.pages import Page

WEIGHTS: Final = {"heading": 6, "page": 2, "prefix": 0.3, "saturation": 2, "usual_words": 150}
"""A word of a heading or of its page's title counts several times, the start of a word less."""
_PART_WEIGHTS: Final = {"start": 1, "guides": 1, "operate": 1, "migrate": 0.85, "reference": 0.75}
_TASKS: Final = "how-do-i"


class Match(NamedTuple):
    """A section. `name` is what `decube manual` takes to show it."""

    name: str
    title: str


class _Section(NamedTuple):
    match: Match
    weight: float
    frequencies: Mapping[str, float]


def search(pages: Mapping[str, Page], words: Sequence[str]) -> list[Match]:
    """Return the sections that have some of a question's terms, the best first."""
    sections = list(_list_sections(pages))
    scores: dict[int, list[float]] = {}
    for term in sorted(terms_of_question(" ".join(words))):
        found = {n: f for n, section in enumerate(sections) if (f := _frequency(section, term))}
        rarity = math.log(1 + len(sections) / (1 + len(found)))
        for n, frequency in found.items():
            score = rarity * frequency / (frequency + WEIGHTS["saturation"])
            scores.setdefault(n, []).append(score)
    ranked = sorted(
        (-sum(parts) * math.sqrt(len(parts)) * sections[n].weight, sections[n].match)
        for n, parts in scores.items()
    )
    return [match for _, match in ranked]


def is_searched(page: Page) -> bool:
    """Return whether searches cover a page. Design notes would bury the guides."""
    return page.part != "design" and page.name != INDEX


def weight_of(part: str, *, is_first: bool, has_task: bool) -> float:
    """Return a section's factor. Guides, the tops of pages and everyday tasks are preferred."""
    return _PART_WEIGHTS.get(part, 0.5) * (1.1 if is_first else 1) * (1.15 if has_task else 1)


def read_tasks(index: Page) -> dict[str, str]:
    """Return the tasks that the first page lists, by the name of the section that has the answer.

    They are in a reader's words, and searches treat them as a part of the section's heading.
    """
    tasks = {}
    for link in LINK.finditer(index.read_section(_TASKS) or ""):
        path, mark, anchor = link["to"].partition("#")
        tasks[name_of(PurePosixPath(path)) + mark + anchor] = link["text"]
    return tasks


def _list_sections(pages: Mapping[str, Page]) -> Iterator[_Section]:
    tasks = read_tasks(pages[INDEX]) if INDEX in pages else {}
    for page in filter(is_searched, pages.values()):
        sections = list(page.sections())
        for section in sections:
            is_first = section is sections[0]
            name = page.name if is_first else f"{page.name}#{section.anchor}"
            title = section.title if is_first else f"{sections[0].title}: {section.title}"
            heading = f"{section.title} {tasks.get(name, '')} {page.name if is_first else ''}"
            text = LINK.sub(r"\g<text>", section.text.partition("\n")[2])
            weight = weight_of(page.part, is_first=is_first, has_task=name in tasks)
            yield _Section(Match(name, title), weight, _count(heading, sections[0].title, text))


def _count(heading: str, page: str, text: str) -> dict[str, float]:
    words = terms_of_text(text)
    length = 0.5 + 0.5 * len(words) / WEIGHTS["usual_words"]
    frequencies = {term: count / length for term, count in Counter(words).items()}
    for field, title in (("heading", heading), ("page", page)):
        for term in set(terms_of_text(title)):
            frequencies[term] = frequencies.get(term, 0) + WEIGHTS[field]
    return frequencies


def _frequency(section: _Section, term: str) -> float:
    return sum(
        frequency * (1 if word == term else WEIGHTS["prefix"])
        for word, frequency in section.frequencies.items()
        if word.startswith(term)
    )
