"""The finalizers that tell the garbage collector the propagation policy of a deletion."""

from __future__ import annotations

from typing import Final

ORPHAN: Final = "orphan"
FOREGROUND: Final = "foregroundDeletion"
