"""What servers, executors and commands know about the token of a run, and about its user."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

if TYPE_CHECKING:
    from collections.abc import Iterable

RUN_TOKEN_PREFIX: Final = "decube_run_"  # noqa: S105 - not a secret
_RUN: Final = "decube.io/run"
_JOB: Final = "decube.io/job"
_WORKFLOW: Final = "decube.io/workflow-run"
_STEP: Final = "decube.io/step"
_REQUESTER: Final = "decube.io/requester"
_APPROVERS: Final = "decube.io/approvers"

UserExtra = tuple[tuple[str, tuple[str, ...]], ...]


class ActingRun(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The run behind a request, and the people behind it. A `step` is one of the run `workflow`."""

    id: str
    job: str
    requester: str
    approvers: tuple[str, ...] = ()
    workflow: str = ""
    step: str = ""

    def as_user_extra(self) -> UserExtra:
        """Return it as the `extra` of a user, which the audit log and admission policies see."""
        values = {_RUN: self.id, _JOB: self.job, _REQUESTER: self.requester}
        values |= {_WORKFLOW: self.workflow, _STEP: self.step}
        extra = {key: (value,) for key, value in values.items() if value}
        return tuple(entry for entry in (*extra.items(), (_APPROVERS, self.approvers)) if entry[1])


def acting_run_of(extra: Iterable[tuple[str, tuple[str, ...]]]) -> ActingRun:
    """Return the run in the `extra` of a user whom a run's token has authenticated."""
    values = dict(extra)
    first = {key: entries[0] for key, entries in values.items()}
    return ActingRun(
        id=first[_RUN],
        job=first[_JOB],
        requester=first.get(_REQUESTER, ""),
        approvers=values.get(_APPROVERS, ()),
        workflow=first.get(_WORKFLOW, ""),
        step=first.get(_STEP, ""),
    )
