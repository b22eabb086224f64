"""Turns what works before the changes, and not after them, into entries of a report."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import structlog
from msgspec.structs import replace

from decube.apiserver.diagnosis.abilities.survey import AbilitySurvey
from decube.apiserver.diagnosis.findings import ReadForbidden
from decube.kit.errors import Invalid
from decube.kube import kinds
from decube.plans.api import unexamined
from decube.plans.sandbox.read_permissions import ReadPermissions
from decube.plans.sandbox.subjects import new_subject
from decube.plans.types import Cause, Entry

if TYPE_CHECKING:
    from decube.apiserver.diagnosis.abilities.losses import Loss
    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube.kinds import ResourceKind
    from decube.plans.sandbox.control_plane import ControlPlane
    from decube.plans.types import Subject

_AFFECTED_MAX: Final = 20
_PER_SUBJECT_MAX: Final = 5
_MALFORMED: Final = (Invalid, ReadForbidden, KeyError, TypeError, ValueError)
_FAILED: Final = unexamined(
    "NotCompared", "what works before and after was not compared, because an object cannot be read"
)
_ROUTING_KINDS: Final = (kinds.INGRESSES.kind, kinds.SERVICES.kind)
_log = structlog.get_logger("decube.plans")


class LossFinder:
    """Remembers what works, for the forks of a sandbox."""

    def __init__(self, plane: ControlPlane) -> None:
        self._plane = plane
        self._before: AbilitySurvey | None = None
        self._readable: set[tuple[ResourceKind, str, str]] = set()

    async def begin(self) -> None:
        """Take the present as the state before the changes."""
        try:
            self._before = AbilitySurvey(await self._new_view())
        except _MALFORMED:
            _log.exception("the cluster cannot be surveyed")

    async def find(self) -> list[Entry]:
        """Return what has been lost since `begin`."""
        if self._before is None:
            return [_FAILED]
        by_subject: dict[Subject, dict[str, Entry]] = {}
        try:
            for entry in map(_entry_of, self._before.lost_in(await self._new_view())):
                by_subject.setdefault(entry.subject, {}).setdefault(entry.message, entry)
        except _MALFORMED:
            _log.exception("the cluster cannot be surveyed")
            return [_FAILED]
        return [entry for found in by_subject.values() for entry in found.values()]

    async def _new_view(self) -> UserScopedLister:
        """Keep what the user may read today: a change can take that permission away."""
        may_check = ReadPermissions(self._plane).may_check

        def may_read(kind: ResourceKind, namespace: str, name: str) -> bool:
            if may_check(kind, namespace, name):
                self._readable.add((kind, namespace, name))
            return not self._readable.isdisjoint({(kind, namespace, name), (kind, namespace, "")})

        return await self._plane.diagnoser.new_view(may_read)


def with_losses(entries: list[Entry], losses: list[Entry], inevitable: list[Entry]) -> list[Entry]:
    """Add the losses that only the changes cause. Of two entries for one fact, the better stays."""
    known = {(entry.subject, entry.message) for entry in inevitable if entry is not _FAILED}
    ends = {entry.subject: entry for entry in entries if entry.reason == "EndpointsLost"}
    down = {e.subject for e in entries if e.category == "workload" and e.severity == "harm"}
    doomed = {e.subject for e in entries if e.category == "volume" and e.severity == "harm"}
    new: dict[Subject, list[Entry]] = {}
    for loss in losses:
        subject, reason = loss.subject, loss.reason
        is_told = subject in doomed or (
            subject in down and reason in ("QuotaFull", "NoMatchingNodes")
        )
        if reason == "NoEndpoints" and subject in ends:
            ends[subject] = replace(ends[subject], affected=loss.affected)
        elif not is_told and (subject, loss.message) not in known:
            new.setdefault(subject, []).append(loss)
    kept = [
        ends[entry.subject] if entry.reason == "EndpointsLost" else entry
        for entry in entries
        if not _is_replaced(entry, new.get(entry.subject, []))
    ]
    for found in new.values():
        kept += sorted(found, key=lambda loss: loss.severity != "harm")[:_PER_SUBJECT_MAX]
    return kept


def _is_replaced(entry: Entry, losses: list[Entry]) -> bool:
    is_route = entry.subject.kind in _ROUTING_KINDS
    return entry.category == "problem" and any(
        loss.severity == "harm" and (is_route or loss.reason == entry.reason) for loss in losses
    )


def _entry_of(loss: Loss) -> Entry:
    finding, *causes = loss.finding.cause_chain()
    return Entry(
        subject=new_subject(*finding.subject),
        category="unknown" if finding.is_suspicion else "problem",
        severity="warning" if finding.is_suspicion else "harm",
        reason=finding.reason,
        message=finding.message,
        next_step=finding.next_step,
        causes=[
            Cause(
                subject=new_subject(*link.subject),
                reason=link.reason,
                message=link.message,
                next_step=link.next_step,
            )
            for link in causes
        ],
        affected=[new_subject(*subject) for subject in loss.affected[:_AFFECTED_MAX]],
    )
