"""The row that says when and why the store was last rolled back."""

from __future__ import annotations

from typing import Final

from decube.model.recovery import TIMELINE_KEY, Timeline
from decube.store.table import Table

TIMELINE: Final = Table(TIMELINE_KEY, Timeline, "the timeline").row()
