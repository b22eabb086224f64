"""The rules of a kind without special ones, and what others override."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.schema.reading import Unknown, reader_of
from decube.parts.orchestrator.model.schema.types import fields_of, type_of
from decube.parts.orchestrator.registry import formats

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.access.users import User
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object


class Strategy:
    """The rules of a kind. All methods may modify the object, except those named `check`.

    `has_generation`: changes of everything but metadata and status are counted.
    `status_has_metadata`: an update of the status can change labels and annotations too.
    `counts_status`: changes of the status are counted as well.
    `finalizer`: what a deleted object gets, so that its controller can clean up.
    `orphans_by_default`: what a deleted object owns stays if the client does not say it.
    """

    has_generation = True
    status_has_metadata = False
    counts_status = False
    finalizer = ""
    orphans_by_default = False
    check_name: Callable[[str], str] = staticmethod(formats.subdomain)

    def default(self, item: Object) -> None:
        """Set the defaults of an object that a client sent."""

    def prepare_create(self, item: Object) -> None:
        """Remove or set what a new object cannot have otherwise."""
        if "status" in item:
            item["status"] = empty_status(item["apiVersion"], item["kind"])

    def set_creator(self, item: Object, user: User) -> None:
        """Note who creates an object, if the kind has that."""

    def prepare_update(self, item: Object, before: Object) -> None:
        """Keep what an update cannot change. The status has an URL of its own."""
        keep(item, before, "status")

    def prepare_part(self, item: Object, before: Object, part: str) -> None:  # noqa: ARG002
        """Keep what an update by another URL of the object, such as `finalize`, cannot change."""
        self.prepare_update(item, before)

    def prepare_status(self, item: Object, before: Object) -> None:
        """Keep everything but the status, and metadata if it can change with it."""
        status, metadata = item.get("status"), item["metadata"]
        if not self.status_has_metadata:
            metadata = {**before["metadata"], "managedFields": metadata.get("managedFields")}
        item.clear()
        item.update({**before, "metadata": metadata, "status": status or {}})

    def check(self, item: Object, causes: FieldErrors) -> None:
        """Check an object."""

    def check_create(self, item: Object, causes: FieldErrors) -> None:
        """Check a new object."""
        self.check(item, causes)

    def check_update(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check a changed object."""
        self.check(item, causes)
        self.check_change(item, before, causes)

    def check_part(self, item: Object, before: Object, part: str, causes: FieldErrors) -> None:  # noqa: ARG002
        """Check a change by another URL of the object."""
        self.check_update(item, before, causes)

    def check_change(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check a change of an object that is valid by itself."""

    def check_status(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check a change of the status."""

    def warnings(self, item: Object) -> tuple[str, ...]:  # noqa: ARG002
        """Return what the client of a new object should know."""
        return ()

    def grace_period_s(self, item: Object, wanted_s: int | None) -> int:  # noqa: ARG002
        """Return how long a deleted object stays, so that its agent can stop it."""
        return 0


class Data(Strategy):
    """A kind without spec and status."""

    has_generation = False

    def prepare_create(self, item: Object) -> None:
        """Change nothing."""

    def prepare_update(self, item: Object, before: Object) -> None:
        """Change nothing."""


def empty_status(api_version: str, kind: str) -> Object:
    """Return the status of a new object: its fields that are never omitted."""
    empty = reader_of(fields_of(type_of(api_version, kind))["status"].type)({}, Unknown())
    return dict(empty)


def keep(item: Object, before: Object, name: str) -> None:
    """Set a field as it was."""
    if name in before:
        item[name] = before[name]
    else:
        item.pop(name, None)


class Described(Strategy):
    """A kind whose status can be written together with metadata."""

    status_has_metadata = True


PLAIN: Final = Strategy()
DESCRIBED: Final = Described()
