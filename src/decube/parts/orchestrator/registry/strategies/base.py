"""The rules of a kind without special ones, and what others override."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.schema.reading import Unknown, reader_of
from decube.parts.orchestrator.model.schema.types import fields_of, type_of
from decube.parts.orchestrator.validation import formats

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.access.users import User
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object


class Strategy:
    """The rules of a kind. All methods may modify the object, except those named `check`.

    `has_generation`: changes of everything but metadata and status are counted.
    `status_updates_metadata`: an update of the status can change labels and annotations too.
    `status_bumps_generation`: changes of the status are counted as well.
    `finalizer`: what a deleted object gets, so that its controller can clean up.
    `orphans_by_default`: what a deleted object owns stays if the client does not say it.
    """

    has_generation = True
    status_updates_metadata = False
    status_bumps_generation = False
    finalizer = ""
    orphans_by_default = False
    validate_name: Callable[[str], str] = staticmethod(formats.subdomain)

    def set_defaults(self, item: Object) -> None:
        """Set the defaults of an object that a client sent."""

    def prepare_for_create(self, item: Object) -> None:
        """Remove or set what a new object cannot have otherwise."""
        if "status" in item:
            item["status"] = empty_status(item["apiVersion"], item["kind"])

    def set_creator(self, item: Object, user: User) -> None:
        """Note who creates an object, if the kind has that."""

    def prepare_for_update(self, item: Object, before: Object) -> None:
        """Keep what an update cannot change. The status has an URL of its own."""
        keep(item, before, "status")

    def prepare_for_subresource_update(self, item: Object, before: Object, part: str) -> None:  # noqa: ARG002
        """Keep what an update by another URL of the object, such as `finalize`, cannot change."""
        self.prepare_for_update(item, before)

    def prepare_for_status_update(self, item: Object, before: Object) -> None:
        """Keep everything but the status, and metadata if it can change with it."""
        status, metadata = item.get("status"), item["metadata"]
        if not self.status_updates_metadata:
            metadata = {**before["metadata"], "managedFields": metadata.get("managedFields")}
        item.clear()
        item.update({**before, "metadata": metadata, "status": status or {}})

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check an object."""

    def validate_create(self, item: Object, causes: FieldErrors) -> None:
        """Check a new object."""
        self.validate(item, causes)

    def validate_update(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check a changed object."""
        self.validate(item, causes)
        self.validate_transition(item, before, causes)

    def validate_subresource_update(
        self, item: Object, before: Object, part: str, causes: FieldErrors
    ) -> None:  # noqa: ARG002
        """Check a change by another URL of the object."""
        self.validate_update(item, before, causes)

    def validate_transition(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check a change of an object that is valid by itself."""

    def validate_status_update(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check a change of the status."""

    def warnings_on_create(self, item: Object) -> tuple[str, ...]:  # noqa: ARG002
        """Return what the client of a new object should know."""
        return ()

    def grace_period_s(self, item: Object, wanted_s: int | None) -> int:  # noqa: ARG002
        """Return how long a deleted object stays, so that its agent can stop it."""
        return 0


class Data(Strategy):
    """A kind without spec and status."""

    has_generation = False

    def prepare_for_create(self, item: Object) -> None:
        """Change nothing."""

    def prepare_for_update(self, item: Object, before: Object) -> None:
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

    status_updates_metadata = True


PLAIN: Final = Strategy()
DESCRIBED: Final = Described()
