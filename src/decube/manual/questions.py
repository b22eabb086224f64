"""Reduces questions and pages to the terms that a search compares.

The site applies the same tables in the browser (`tools/manual_site/search.js`), so the patterns
must also be valid in JavaScript.
"""

from __future__ import annotations

import functools
import re
from typing import Final

_FILLERS: Final = """a about an and any are as at be behind but by can could do does doesn don for
from get has have how i if in into is isn it its me must my need not of on or our please s see
should so some something support t that the their them there this to up use using want was we what
when where which who why will with won would you your"""
FILLERS: Final = frozenset(_FILLERS.split())
"""Words that say nothing about the subject of a question."""
SYNONYMS: Final = {
    "app": "application",
    "apps": "application",
    "break": "fail",
    "breaks": "fail",
    "broken": "fail",
    "cert": "certificate",
    "certs": "certificate",
    "coworker": "colleague",
    "db": "database",
    "dead": "die",
    "deployment": "deploy",
    "died": "die",
    "email": "mail",
    "env": "environment",
    "failure": "fail",
    "k8s": "kubernetes",
    "mac": "macos",
    "macbook": "macos",
    "ram": "memory",
    "ssl": "tls",
    "teammate": "colleague",
    "website": "site",
}
"""The manual's word for a reader's word."""
WORD: Final = r"[a-z0-9]+"
STEM: Final = r"^([a-z]{4,}?)(?:ies|ing|ions?|ed|es|e|y)$|^(?!https)([a-z]{2,}[^s])s$"
"""One of its groups is a word without its ending, so that `migrate` finds `migrations`."""


def terms_of_text(text: str) -> list[str]:
    """Return a term for each word."""
    return [_term(word) for word in re.findall(WORD, text.lower())]


def terms_of_question(question: str) -> set[str]:
    """Return the terms without fillers. A question that has only those, as `why`, keeps them."""
    words = set(re.findall(WORD, question.lower()))
    return {_term(word) for word in words - FILLERS or words}


@functools.lru_cache(maxsize=16384)
def _term(word: str) -> str:
    return re.sub(STEM, r"\1\2", SYNONYMS.get(word, word))
