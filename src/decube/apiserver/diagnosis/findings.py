"""The results of a diagnosis: findings about objects, chained from symptom to root cause."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

import msgspec

from decube.kube.metadata import key_of
from decube.model.problems import Problem

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import AnyObject

_MESSAGE_LENGTH_MAX: Final = 1024


class ReadForbidden(Exception):
    """A diagnosis needs objects that the user may not read. The message names the permission."""


class DiagnosedObjectRef(NamedTuple):
    """The kind, namespace and name of the object that a finding is about, which may not exist."""

    kind: ResourceKind
    namespace: str
    name: str

    @classmethod
    def from_object(cls, kind: ResourceKind, obj: AnyObject) -> DiagnosedObjectRef:
        """Return the kind, namespace and name of an object."""
        return cls(kind, *key_of(obj))

    def __str__(self) -> str:
        """Name the object as the arguments of a command: `deployment/web -n shop`."""
        group = f".{self.kind.group}" if self.kind.custom else ""
        scope = f" -n {self.namespace}" if self.namespace else ""
        return f"{self.kind.singular}{group}/{self.name}{scope}"


@dataclass(frozen=True, slots=True)
class Finding:
    """A diagnosed problem of one object: its reason, suggested fix, and the finding that caused it.

    `message` continues a sentence that starts with the object's name: "has no endpoints".
    """

    subject: DiagnosedObjectRef
    reason: str
    message: str
    next_step: str = ""
    severity: Literal["error", "warning"] = "error"
    since: str = ""
    cause: Finding | None = None
    stopped: str = ""
    """Why the cause is unknown, if the user may not read it."""
    suspect: str = ""
    """The `subject` of a likely cause that the finding's own object names."""
    is_suspicion: bool = False
    """Whether the object may be meant to be like that. Then it is a hint, and not a problem."""

    def with_cause(self, find_cause: Callable[[], Finding | None]) -> Finding:
        """Return a copy whose `cause` is the result of `find_cause`.

        If the user may not read the cause, the copy names the missing permission instead.
        """
        try:
            return replace(self, cause=find_cause())
        except ReadForbidden as error:
            return replace(self, stopped=str(error))

    def cause_chain(self) -> Iterator[Finding]:
        """Yield this finding and its causes, the root cause last."""
        finding: Finding | None = self
        while finding is not None:
            yield finding
            finding = finding.cause

    @property
    def root(self) -> Finding:
        """The last finding of the chain."""
        *_, root = self.cause_chain()
        return root

    def to_problem(self) -> Problem:
        """Convert this finding, without its causes, to the API's `Problem`."""
        kind, namespace, name = self.subject
        return Problem(
            kind=kind.kind,
            resource=kind.resource,
            group=kind.group,
            namespace=namespace,
            name=name,
            severity=self.severity,
            reason=self.reason,
            message=self.message[:_MESSAGE_LENGTH_MAX],
            next_step=self.next_step,
            since=self.since,
            cause=self.suspect,
        )

    def summarize_with_root_cause(self) -> Problem:
        """Summarize this finding, its root cause and the suggested fix as one API `Problem`."""
        root = self.root
        problem = self.to_problem()
        if root is self:
            return problem
        cause = root.to_problem()
        return msgspec.structs.replace(
            problem,
            reason=cause.reason,
            cause=cause.subject,
            message=f"{problem.message}, because {cause.kind} {cause.name} {cause.message}",
            next_step=Diagnosis.from_finding(self).next_step,
        )


class Diagnosis(msgspec.Struct, frozen=True, kw_only=True):
    """The API response for one object: its problems from symptom to root cause, if any."""

    causes: list[Problem] = []
    next_step: str = ""
    stopped: str = ""
    pending: list[Problem] = []
    """Without `causes`: the chain that becomes a problem if it outlasts the startup time."""
    note: str = ""
    """Without `causes`: why the object does nothing, such as "is terminating"."""
    hints: list[Problem] = []
    """Suspicions and further mistakes, each with its root cause. They do not count as problems."""
    checked: bool = True
    """False if no rule applies to the object, so that having no `causes` means nothing."""
    not_checked: list[str] = []
    """What the checks had to leave out, such as "you may not get secrets"."""

    @classmethod
    def from_finding(cls, finding: Finding | None) -> Diagnosis:
        """Build the API response from a finding and its chain of causes; empty for None.

        If several findings in the chain suggest a fix, uses the one closest to the root cause.
        """
        if finding is None:
            return cls()
        chain = list(finding.cause_chain())
        return cls(
            causes=[link.to_problem() for link in chain],
            next_step=next((link.next_step for link in reversed(chain) if link.next_step), ""),
            stopped=chain[-1].stopped,
        )


def missing_object_finding(subject: DiagnosedObjectRef, hint: str = "") -> Finding:
    """Return the finding that a referenced object does not exist."""
    reason = f"{subject.kind.kind}NotFound"
    return Finding(subject, reason, "does not exist", hint or "create it, or correct the name")
