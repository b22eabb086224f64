"""What a migration is, and which objects it changes. Nothing here writes."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from decube.apiserver.diagnosis.findings import DiagnosedObjectRef
from decube.kube.metadata import key_of, with_annotations
from decube.registry.upgrade_marks import remedy_for_mark

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable
    from datetime import datetime

    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import AnyObject, ObjectKey
    from decube.orchestrator.migrations.origin import MigrationRecord


class ObjectSource(Protocol):
    """Lists the objects of a kind, from the store or through the API."""

    def __call__(self, kind: ResourceKind, /) -> AsyncIterator[Any]:
        """Yield the objects of all namespaces. Raises `DecubeError`."""
        ...


class Change(NamedTuple):
    """An object after its migration, and what its user must know.

    `message` continues a sentence that starts with the object's name. A `remedy` is left to the
    user. With a `subresource`, that part of the object is written.
    """

    migrated: AnyObject
    message: str
    remedy: str = ""
    subresource: str = ""


@dataclass(frozen=True)
class MigrationContext:
    """What a plan knows besides its object. `related` has the kinds that its migration `reads`."""

    record: MigrationRecord
    now: datetime
    related: dict[tuple[ResourceKind, ObjectKey], Any] = field(default_factory=dict)


class Migration(NamedTuple):
    """A change of the old objects of some kinds. The record keeps its `name`.

    `plan` does no I/O, and returns None for an object that is not affected. It must be idempotent:
    after a crash it also gets the objects that it has changed.
    """

    name: str
    kinds: tuple[ResourceKind, ...]
    plan: Callable[[ResourceKind, Any, MigrationContext], Change | None]
    reads: tuple[ResourceKind, ...] = ()

    async def load_context(
        self, source: ObjectSource, record: MigrationRecord, now: datetime
    ) -> MigrationContext:
        """Read the related objects."""
        related = {(kind, key_of(obj)): obj for kind in self.reads async for obj in source(kind)}
        return MigrationContext(record, now, related)

    def plan_if_old(
        self, kind: ResourceKind, obj: AnyObject, context: MigrationContext
    ) -> Change | None:
        """Return the change of an object, unless it was written under the new rules."""
        return self.plan(kind, obj, context) if context.record.is_old(obj) else None


def plan_mark(kind: ResourceKind, obj: AnyObject, mark: str, message: str) -> Change:
    """Return the change that gives an object a mark, which lists it as a problem."""
    remedy = remedy_for_mark(mark, str(DiagnosedObjectRef.from_object(kind, obj)))
    return Change(with_annotations(obj, {mark: message}), message, remedy)
