"""Recognizes a restore of etcd with the same cluster id, from what a server saw before. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from decube.model.recovery import Timeline

_BUMP_MIN: Final = 900_000_000
"""The usual `--bump-revision` is a billion. Ten days of 1,000 writes a second are fewer."""


class RestoreDetector:
    """Compares each read of the timeline with the earlier ones."""

    def __init__(self) -> None:
        self.timeline: Timeline | None = None
        self.seen_revision = 0
        """A revision that etcd is known to have reached, by a read or a write."""
        self.is_emptied = False
        """Whether the last rollback left nothing of the known timeline, and no restore followed."""
        self._read_revision = 0
        self._last_recorded: Timeline | None = None

    def needs_recovery(self, timeline: Timeline, *, has_jumped: bool) -> bool:
        """Return whether etcd was restored, and no server has corrected it since."""
        known = self._last_recorded
        if known is None or _is_later(timeline, known):
            return False
        # Otherwise it differs only if it is older, or is back after etcd was empty.
        return has_jumped or timeline != self.timeline

    def is_bumped(self, revision: int) -> bool:
        """Return whether the revision has risen too far for writes to explain it."""
        return 0 < self._read_revision <= revision - _BUMP_MIN

    def observe(self, timeline: Timeline, revision: int, *, has_jumped: bool) -> bool:
        """Remember a read of the timeline. Return whether it shows a rollback."""
        known = self.timeline or timeline
        is_rollback = has_jumped or (bool(known.cluster_id) and known != timeline)
        if timeline.rolled_back_at:
            self.is_emptied = False
        elif is_rollback:
            # Another server may have recorded a new timeline already.
            self.is_emptied = not timeline.cluster_id or timeline.created_at > known.created_at
        self.timeline, self._read_revision = timeline, revision
        self.seen_revision = revision if is_rollback else max(self.seen_revision, revision)
        if timeline.cluster_id:
            self._last_recorded = timeline
        return is_rollback


def _is_later(timeline: Timeline, known: Timeline) -> bool:
    """Return whether a timeline was created or corrected after the known one."""
    if timeline.created_at == known.created_at and len(timeline.ancestors) > len(known.ancestors):
        return True  # even if the clocks of the servers differ
    return timeline.written_at > known.written_at
