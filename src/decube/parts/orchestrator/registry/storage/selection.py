"""Selects objects by labels and fields, as lists and watches do.

Labels are in the view that the cache keeps of each object. Fields are read from its JSON.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.errors import Corrupt, Invalid
from decube.kit.escaping import escaped
from decube.model.selector import EVERYTHING, Selector
from decube.model.selector_text import parse_selector
from decube.parts.orchestrator.model.errors import bad_request
from decube.parts.orchestrator.registry.storage import records, versions

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.store.types import KeyValue

_PODS: Final = records.ROOT.encode()
_NAMES: Final = ("metadata.name", "metadata.namespace")
_FIELDS: Final = {
    "pods": (
        "spec.nodeName",
        "spec.restartPolicy",
        "spec.schedulerName",
        "spec.serviceAccountName",
        "spec.hostNetwork",
        "status.phase",
        "status.podIP",
        "status.nominatedNodeName",
    ),
    "events": (
        "involvedObject.kind",
        "involvedObject.namespace",
        "involvedObject.name",
        "involvedObject.uid",
        "involvedObject.apiVersion",
        "involvedObject.resourceVersion",
        "involvedObject.fieldPath",
        "reason",
        "reportingComponent",
        "source",
        "type",
    ),
    "nodes": ("spec.unschedulable",),
    "namespaces": ("name", "status.phase"),
    "secrets": ("type",),
    "services": ("spec.clusterIP", "spec.type"),
    "replicationcontrollers": ("status.replicas",),
    "replicasets.apps": ("status.replicas",),
    "jobs.batch": ("status.successful",),
    "clustertrustbundles.certificates.k8s.io": ("spec.signerName",),
    "resourceslices.resource.k8s.io": ("spec.driver", "spec.nodeName"),
    "certificatesigningrequests.certificates.k8s.io": ("spec.signerName",),
}
_STORED_AS: Final = {"status.successful": "status.succeeded"}
_OMITTED: Final = {
    "spec.hostNetwork": "false",
    "spec.unschedulable": "false",
    "status.replicas": "0",
    "status.succeeded": "0",
}
"""The values of fields that built-in objects leave out."""
_CONDITIONS_MAX: Final = 256
_CONDITION: Final = re.compile(
    r"(?P<field>[^!=,]+)(?P<operator>!=|==|=)(?P<value>(?:\\.|[^,=\\])*)"
)


class Owner(msgspec.Struct, frozen=True, gc=False):
    """An owner of an object. The one with `controller` manages it."""

    kind: str = ""
    name: str = ""
    uid: str = ""
    controller: bool = False


class _Meta(msgspec.Struct, frozen=True, gc=False, rename="camel"):
    namespace: str = ""
    labels: dict[str, str] = {}
    owner_references: tuple[Owner, ...] = ()


class _Spec(msgspec.Struct, frozen=True, gc=False, rename="camel"):
    node_name: str = ""


class ObjectView(msgspec.Struct, frozen=True, gc=False):
    """What a cache keeps of each object beside its JSON."""

    metadata: _Meta = _Meta()
    spec: _Spec = _Spec()

    @property
    def labels(self) -> dict[str, str]:
        """The labels."""
        return self.metadata.labels

    @property
    def controller(self) -> Owner | None:
        """The owner that manages the object."""
        for owner in self.metadata.owner_references:
            if owner.controller:
                return owner
        return None

    def is_controlled_by(self, uid: str) -> bool:
        """Return whether the object with an id manages this one."""
        owner = self.controller
        return owner is not None and owner.uid == uid


class _Custom(msgspec.Struct):
    """A custom object can have anything as its spec."""

    metadata: _Meta = _Meta()


_DECODER: Final = msgspec.json.Decoder(ObjectView)
_CUSTOM_DECODER: Final = msgspec.json.Decoder(_Custom)


def view_of(row: KeyValue) -> ObjectView:
    """Read a row. Raises `Corrupt`."""
    try:
        try:
            return _DECODER.decode(row.value)
        except msgspec.ValidationError:
            if row.key.startswith(_PODS):
                raise
            return ObjectView(_CUSTOM_DECODER.decode(row.value).metadata)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Corrupt(f"the stored object {escaped(row.key)} cannot be read: {error}") from error


def namespace_of(view: ObjectView) -> Iterator[str]:
    """Return the namespace of an object that is in one."""
    if view.metadata.namespace:
        yield view.metadata.namespace


def node_of(view: ObjectView) -> Iterator[str]:
    """Return the node of a pod that has one."""
    if view.spec.node_name:
        yield view.spec.node_name


def owners_of(view: ObjectView) -> Iterator[str]:
    """Return the ids of all owners."""
    for owner in view.metadata.owner_references:
        yield owner.uid


def unowned_in(view: ObjectView) -> Iterator[str]:
    """Return the namespace of an object without a controller, which one can adopt."""
    if view.controller is None:
        yield view.metadata.namespace


class SelectionPredicate(msgspec.Struct, frozen=True):
    """The objects that a client wants. `fields` are conditions: field, value, and whether equal."""

    kind: Any
    labels: Selector = EVERYTHING
    fields: tuple[tuple[str, str, bool], ...] = ()

    @property
    def is_everything(self) -> bool:
        """Whether all objects are selected."""
        return self.labels.is_everything and not self.fields

    def value_of(self, field: str) -> str:
        """Return the only value that a field may have, "" if it may have others."""
        return next((value for name, value, equal in self.fields if equal and name == field), "")

    def matches(self, row: KeyValue, view: ObjectView) -> bool:
        """Return whether an object is selected."""
        if not self.labels.matches(view.labels):
            return False
        if not self.fields:
            return True
        namespace, name = self.kind.parse_key(row.key)
        known = {"metadata.name": name, "metadata.namespace": namespace, "name": name}
        if self.kind.key_prefix == records.ROOT:
            known["spec.nodeName"] = view.spec.node_name
        item = None
        for field, value, equal in self.fields:
            found = known.get(field)
            if found is None:
                item = self._read(row) if item is None else item
                found = known[field] = self._text_of(item, field)
            if (found == value) is not equal:
                return False
        return True

    def _text_of(self, item: Any, field: str) -> str:  # noqa: ANN401 - any JSON
        if self.kind.custom is not None:
            return _text_at(item, field)
        if field == "source":
            return _source(item)
        field = _STORED_AS.get(field, field)
        return _text_at(item, field) or _OMITTED.get(field, "")

    def _read(self, row: KeyValue) -> Any:  # noqa: ANN401 - any JSON
        item = msgspec.json.decode(row.value)
        if self.kind.key_prefix == records.ROOT:
            records.show(item)
        return item


def parse_predicate(kind: ResourceKind, labels: str, fields: str) -> SelectionPredicate:
    """Read the selectors of a request. Raises `Refused`."""
    try:
        selector = parse_selector(labels, "labelSelector")
    except Invalid as error:
        raise bad_request(f"unable to parse requirement: {error.message}") from error
    return SelectionPredicate(kind, selector, tuple(_conditions(kind, fields)))


def _conditions(kind: ResourceKind, text: str) -> Iterator[tuple[str, str, bool]]:
    own = _FIELDS.get(kind.group_resource, _FIELDS.get(kind.resource, ()))
    known = (*_NAMES, *(own if kind.custom is None else kind.custom.selectable_fields))
    parts = re.split(r"(?<!\\),", text) if text else []
    if len(parts) > _CONDITIONS_MAX:
        raise bad_request(f"a field selector has at most {_CONDITIONS_MAX} conditions")
    for part in parts:
        found = _CONDITION.fullmatch(part)
        if found is None:
            raise bad_request(f"invalid selector: '{text}'; can't understand '{part}'")
        field = found["field"]
        if kind.group == versions.EVENTS_GROUP:
            field = versions.core_event_field(field)
        if field not in known:
            raise bad_request(f"field label not supported: {found['field']}")
        value = re.sub(r"\\(.)", r"\1", found["value"])
        yield field, value, found["operator"] != "!="


def _text_at(item: Any, field: str) -> str:  # noqa: ANN401 - any JSON
    for name in field.split("."):
        item = item.get(name) if isinstance(item, dict) else None
    if item is None:
        return ""
    return str(item).lower() if isinstance(item, bool) else str(item)


def _source(event: Any) -> str:  # noqa: ANN401 - any JSON
    """Return what reported an event; newer programs set another field."""
    source = event.get("source") or {}
    return str(source.get("component") or event.get("reportingComponent", ""))
