"""What one request sees of jobs or runs: its selectors, and the representation that it accepts."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

from decube.apiserver.http import responses
from decube.apiserver.http.content import negotiate_object_table_or_metadata
from decube.apiserver.job_resources.columns import COLUMNS
from decube.apiserver.job_resources.kinds import JOB_KINDS
from decube.apiserver.tables.convertor import build_table_object, partial_object_metadata
from decube.model.job_resources import DocumentPage, Scope
from decube.model.names import ALL_NAMESPACES
from decube.registry.storage.selection import parse_selection_predicate

if TYPE_CHECKING:
    from decube.apiserver.http.request import ApiRequest
    from decube.apiserver.http.request_info import ResourceRequest
    from decube.kit.clock import Clock
    from decube.model.job_resources import Change, Document

_BOOKMARK_INTERVAL_S: Final = 60
_encode_event: Final = partial(responses.encode_watch_event, is_protobuf=False)


class JobView:
    """Selects and renders the objects of a request. The constructor raises `StatusError`."""

    def __init__(self, target: ResourceRequest, request: ApiRequest, clock: Clock) -> None:
        kind, query = target.kind, request.query
        selection = parse_selection_predicate(
            kind, query.get("labelSelector", ""), query.get("fieldSelector", "")
        )
        named = (("metadata.name", target.name, True),) if target.name else ()
        self._fields = (*selection.fields, *named)
        self.target = target
        self.scope = Scope(
            JOB_KINDS[kind.resource].shows,
            (target.namespace or ALL_NAMESPACES) if kind.is_namespaced else "",
            selection.labels,
            {path: value for path, value, is_equal in self._fields if is_equal and value},
        )
        self._representation = negotiate_object_table_or_metadata(request.header(b"accept"))
        self._included = query.get("includeObject", "")
        self._allows_bookmarks = query.get_bool("allowWatchBookmarks")
        self._clock = clock
        self._bookmark_s = clock.monotonic_s() + _BOOKMARK_INTERVAL_S

    def matches(self, document: Document) -> bool:
        """Return whether the selectors match an object."""
        for path, value, is_equal in self._fields:
            section, _, field = path.partition(".")
            if (document[section].get(field, "") == value) is not is_equal:
                return False
        return self.scope.labels.matches(document["metadata"].get("labels", {}))

    def render(self, document: Document) -> dict[str, Any]:
        """Return an object, its metadata, or a table with its row."""
        if self._representation == "Table":
            revision = int(document["metadata"]["resourceVersion"])
            return self.render_list(DocumentPage([document], revision))
        is_complete = self._representation == "object"
        return self._with_kind(document) if is_complete else partial_object_metadata(document)

    def render_list(self, page: DocumentPage) -> dict[str, Any]:
        """Return a list or a table."""
        kind, metadata = self.target.kind, {"resourceVersion": str(page.revision)}
        if page.continue_token:
            metadata["continue"] = page.continue_token
        if self._representation == "Table":
            rows = [self._row(document) for document in page.documents]
            return build_table_object(COLUMNS[self.scope.resource], rows) | {"metadata": metadata}
        head = {"kind": kind.list_kind, "apiVersion": kind.api_version}
        if self._representation != "object":
            head = {"kind": "PartialObjectMetadataList", "apiVersion": "meta.k8s.io/v1"}
        return {**head, "metadata": metadata, "items": [*map(self.render, page.documents)]}

    def encode_existing(self, document: Document) -> bytes:
        """Return the event for an object that exists when a watch starts, if it matches."""
        return _encode_event("ADDED", self.render(document)) if self.matches(document) else b""

    def encode_change(self, change: Change) -> bytes:
        """Return the event for a change, if any. An object that stops matching is deleted."""
        before, after = (
            document if document and self.matches(document) else None
            for document in (change.before, change.after)
        )
        if (document := after or before) is None:
            is_due = self._allows_bookmarks and self._clock.monotonic_s() >= self._bookmark_s
            return self.encode_bookmark(change.revision) if is_due else b""
        metadata = document["metadata"] | {"resourceVersion": str(change.revision)}
        event_type = "DELETED" if after is None else "MODIFIED" if before else "ADDED"
        return _encode_event(event_type, self.render(document | {"metadata": metadata}))

    def encode_bookmark(self, revision: int, *, ends_initial_events: bool = False) -> bytes:
        """Return the event that tells from which revision a watch can resume."""
        self._bookmark_s = self._clock.monotonic_s() + _BOOKMARK_INTERVAL_S
        metadata: dict[str, Any] = {"resourceVersion": str(revision)}
        if ends_initial_events:
            metadata["annotations"] = {"k8s.io/initial-events-end": "true"}
        if self._representation == "Table":
            return _encode_event("BOOKMARK", self.render_list(DocumentPage([], revision)))
        return _encode_event("BOOKMARK", self.render({"metadata": metadata}))

    def _row(self, document: Document) -> dict[str, Any]:
        now = self._clock.now()
        cells = [column.cell(document, now) for column in COLUMNS[self.scope.resource]]
        if self._included == "None":
            return {"cells": cells}
        convert = self._with_kind if self._included == "Object" else partial_object_metadata
        return {"cells": cells, "object": convert(document)}

    def _with_kind(self, document: Document) -> Document:
        kind = self.target.kind
        return {"apiVersion": kind.api_version, "kind": kind.kind, **document}
