"""Finds the PEM secrets from which an earlier release removed the last line break. No I/O.

ssh rejects a key without it. A value that a later release stored is exact, and must not change.
Design note 0050 has the evidence that tells them apart.
"""

from __future__ import annotations

import re
from typing import Final

EXACT_ANNOTATION: Final = "decube.io/exact-values"
"""Marks the secrets of a job in which no line break is missing."""
_FOOTER: Final = re.compile(r"(\r?\n)-----END [A-Z0-9 ]+-----\Z")


def with_last_line_break(value: str) -> str:
    """Return a value that ends with a PEM footer with its line break, and any other as it is."""
    footer = _FOOTER.search(value)
    return value + footer[1] if footer else value
