"""Label and field selectors for lists and watches, and the index functions of the watch cache.

Labels are matched against the `IndexedObjectFields` that the cache keeps. Most fields need the
object's JSON to be decoded.
"""

from __future__ import annotations

import re
from functools import lru_cache
from operator import attrgetter, itemgetter
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.errors import Corrupt, Invalid
from decube.kit.text import escape_bytes
from decube.kube.errors import bad_request
from decube.kube.kinds import ResourceKind
from decube.model.selector import EVERYTHING, LabelSelector, Selector, parse_selector
from decube.registry.storage import containerless_pods, versions
from decube.registry.storage.rows import stored_object_to_response_json

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from decube.kube.metadata import JsonValue
    from decube.store.types import KeyValue

_COMMON_FIELDS: Final = ("metadata.name", "metadata.namespace")
_KEY_FIELDS: Final = {"metadata.namespace": 0, "metadata.name": 1, "name": 1}
"""The fields that are part of an `ObjectKey`, with their positions."""
_SELECTABLE_FIELDS: Final = {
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
    "podcertificaterequests.certificates.k8s.io": (
        "spec.nodeName",
        "spec.podName",
        "spec.signerName",
    ),
    "resourceslices.resource.k8s.io": ("spec.driver", "spec.nodeName", "spec.pool.name"),
    "certificatesigningrequests.certificates.k8s.io": ("spec.signerName",),
}
_FIELD_ALIASES: Final = {"status.successful": "status.succeeded"}
_ZERO_VALUES: Final = {
    "spec.hostNetwork": "false",
    "spec.unschedulable": "false",
    "status.replicas": "0",
    "status.succeeded": "0",
}
"""What selectors see for fields that `omitempty` drops from built-in objects."""
_FIELD_PATH: Final = itemgetter(0)
_SHARED_METADATA_MAX: Final = 512
_REQUIREMENTS_MAX: Final = 256
_TERM: Final = re.compile(r"(?:\\.?|[^,\\])+")
_REQUIREMENT: Final = re.compile(
    r"(?P<field>[^!=,]+)(?P<operator>!=|==|=)(?P<value>(?:\\.|[^,=\\])*)"
)


class PartialOwnerReference(msgspec.Struct, frozen=True, gc=False):
    """The fields of an `ownerReference` that the watch cache keeps."""

    kind: str = ""
    name: str = ""
    uid: str = ""
    controller: bool = False


class _IndexedObjectMeta(msgspec.Struct, frozen=True, gc=False, rename="camel"):
    namespace: str = ""
    labels: dict[str, str] = {}
    owner_references: tuple[PartialOwnerReference, ...] = ()


class _IndexedObjectSpec(msgspec.Struct, frozen=True, gc=False, rename="camel"):
    node_name: str = ""
    group: str = ""


class IndexedObjectFields(msgspec.Struct, frozen=True, gc=False):
    """The few fields of an object that the watch cache decodes for selectors and indexes."""

    metadata: _IndexedObjectMeta = _IndexedObjectMeta()
    spec: _IndexedObjectSpec = _IndexedObjectSpec()

    @property
    def labels(self) -> dict[str, str]:
        """The object's `metadata.labels`. The dict may be shared with other cached objects."""
        return self.metadata.labels

    @property
    def controller_reference(self) -> PartialOwnerReference | None:
        """The owner reference with `controller: true`, if any."""
        for owner in self.metadata.owner_references:
            if owner.controller:
                return owner
        return None

    def is_controlled_by(self, uid: str) -> bool:
        """Return whether the controlling owner has this uid, like `metav1.IsControlledBy`."""
        owner = self.controller_reference
        return owner is not None and owner.uid == uid


class _PartialObjectMetadata(msgspec.Struct):
    """Decodes only the indexed `metadata` fields, since a custom resource's `spec` is arbitrary."""

    metadata: _IndexedObjectMeta = _IndexedObjectMeta()


class _SpecWithLabelSelector(msgspec.Struct, frozen=True):
    selector: LabelSelector | None = None


class _ObjectWithLabelSelector(msgspec.Struct):
    spec: _SpecWithLabelSelector = _SpecWithLabelSelector()


_SELECTOR_DECODER: Final = msgspec.json.Decoder(_ObjectWithLabelSelector)
_DECODER: Final = msgspec.json.Decoder(IndexedObjectFields)
_CUSTOM_DECODER: Final = msgspec.json.Decoder(_PartialObjectMetadata)


def decode_label_selector(value: bytes) -> LabelSelector | None:
    """Decode only `spec.selector` of a stored workload or PodDisruptionBudget."""
    return _SELECTOR_DECODER.decode(value).spec.selector


def decode_indexed_fields(row: KeyValue) -> IndexedObjectFields:
    """Decode the fields of a stored object that selectors and indexes need. Raises `Corrupt`."""
    try:
        try:
            fields = _DECODER.decode(row.value)
        except msgspec.ValidationError:
            if row.key.startswith(containerless_pods.POD_KEY_PREFIX_BYTES):
                raise
            fields = IndexedObjectFields(_CUSTOM_DECODER.decode(row.value).metadata)
    except msgspec.DecodeError as error:
        raise Corrupt(
            f"the stored object {escape_bytes(row.key)} cannot be read: {error}"
        ) from error
    metadata = fields.metadata
    labels = tuple(metadata.labels.items())
    shared = _intern_object_metadata(metadata.namespace, labels, metadata.owner_references)
    return IndexedObjectFields(shared, fields.spec)


@lru_cache(_SHARED_METADATA_MAX)
def _intern_object_metadata(
    namespace: str, labels: tuple[tuple[str, str], ...], owners: tuple[PartialOwnerReference, ...]
) -> _IndexedObjectMeta:
    """Return one shared instance for equal metadata, as replicas have, to save memory."""
    return _IndexedObjectMeta(namespace, dict(labels), owners)


def index_by_namespace(view: IndexedObjectFields) -> Sequence[str]:
    """Return an object's namespace as its index key; nothing if it is cluster-scoped."""
    return (view.metadata.namespace,) if view.metadata.namespace else ()


def index_by_node(view: IndexedObjectFields) -> Sequence[str]:
    """Return the `spec.nodeName` of a scheduled pod."""
    return (view.spec.node_name,) if view.spec.node_name else ()


def index_by_api_group(view: IndexedObjectFields) -> Sequence[str]:
    """Return the `spec.group` of a CustomResourceDefinition or an APIService."""
    return (view.spec.group,)


def index_by_owner(view: IndexedObjectFields) -> Iterable[str]:
    """Return the uid in each of an object's `ownerReferences`, as its index keys."""
    return map(attrgetter("uid"), view.metadata.owner_references)


def index_orphans_by_namespace(view: IndexedObjectFields) -> Sequence[str]:
    """Return the namespace of an object without a controller, to find candidates for adoption."""
    return (view.metadata.namespace,) if view.controller_reference is None else ()


class SelectionPredicate(msgspec.Struct, frozen=True):
    """The label and field selectors of a request, like `storage.SelectionPredicate`.

    Each entry of `fields` is a path, a value, and True for `=` or False for `!=`.
    """

    kind: ResourceKind
    labels: Selector = EVERYTHING
    fields: tuple[tuple[str, str, bool], ...] = ()

    @property
    def matches_everything(self) -> bool:
        """Whether the label and field selectors are both empty, and so match every object."""
        return self.labels.is_everything and not self.fields

    def exact_match_value_of_field(self, field: str) -> str:
        """Return the value that the field selector requires of a field, or "" if there is none."""
        return next((value for name, value, equal in self.fields if equal and name == field), "")

    def matches(self, row: KeyValue, view: IndexedObjectFields) -> bool:
        """Return whether an object matches the label selector and the field selector."""
        if self.labels.requirements and not self.labels.matches(view.metadata.labels):
            return False
        if not self.fields:
            return True
        values = selectable_field_values(self.kind, row, view, map(_FIELD_PATH, self.fields))
        for actual, (_, value, equal) in zip(values, self.fields, strict=True):
            if (actual == value) is not equal:
                return False
        return True


def selectable_field_values(
    kind: ResourceKind, row: KeyValue, view: IndexedObjectFields, fields: Iterable[str]
) -> Iterator[str]:
    """Yield an object's value for each field selector path, decoding its JSON only if needed."""
    is_pod, item = kind.key_prefix == containerless_pods.POD_KEY_PREFIX, None
    for field in fields:
        if is_pod and field == "spec.nodeName":
            yield view.spec.node_name
        elif field in _KEY_FIELDS:
            yield kind.parse_key(row.key)[_KEY_FIELDS[field]]
        else:
            if item is None:
                # The CRD of a custom resource may have got new defaults.
                value = (
                    row.value
                    if kind.custom is None
                    else stored_object_to_response_json(kind, row.value, row.mod_revision)
                )
                item = msgspec.json.decode(value)
                if is_pod:
                    containerless_pods.fill_containerless_pod_defaults(item)
            yield _selectable_field_value(kind, item, field)


def _selectable_field_value(kind: ResourceKind, item: JsonValue, field: str) -> str:
    if kind.custom is not None:
        return _string_at_field_path(item, field)
    if field == "source":
        return _event_source_component(item)
    field = _FIELD_ALIASES.get(field, field)
    return _string_at_field_path(item, field) or _ZERO_VALUES.get(field, "")


def parse_selection_predicate(kind: ResourceKind, labels: str, fields: str) -> SelectionPredicate:
    """Parse the `labelSelector` and `fieldSelector` of a request. Raises `StatusError`."""
    try:
        selector = parse_selector(labels, "labelSelector")
    except Invalid as error:
        raise bad_request(f"unable to parse requirement: {error.message}") from error
    return SelectionPredicate(kind, selector, tuple(_parse_field_selector(kind, fields)))


def _parse_field_selector(kind: ResourceKind, selector: str) -> Iterator[tuple[str, str, bool]]:
    built_in = _SELECTABLE_FIELDS.get(
        kind.group_resource, _SELECTABLE_FIELDS.get(kind.resource, ())
    )
    supported = (
        *_COMMON_FIELDS,
        *(built_in if kind.custom is None else kind.custom.selectable_fields),
    )
    terms = _TERM.findall(selector)
    if len(terms) > _REQUIREMENTS_MAX:
        raise bad_request(f"a field selector has at most {_REQUIREMENTS_MAX} conditions")
    for term in terms:
        match = _REQUIREMENT.fullmatch(term)
        if match is None:
            raise bad_request(f"invalid selector: '{selector}'; can't understand '{term}'")
        field = match["field"]
        if kind.group == versions.EVENTS_GROUP:
            field = versions.to_core_event_field_path(field)
        elif field == "spec.host" and kind.group_resource == "pods":
            field = "spec.nodeName"  # its former name
        if field not in supported and not built_in and kind.custom is None:
            known = '"metadata.name", "metadata.namespace"'
            raise bad_request(f'"{field}" is not a known field selector: only {known}')
        if field not in supported:
            raise bad_request(f"field label not supported: {match['field']}")
        value = re.sub(r"\\(.)", r"\1", match["value"])
        yield field, value, match["operator"] != "!="


def _string_at_field_path(item: JsonValue, field: str) -> str:
    for name in field.split("."):
        item = item.get(name) if isinstance(item, dict) else None
    if item is None:
        return ""
    return str(item).lower() if isinstance(item, bool) else str(item)


def _event_source_component(event: JsonValue) -> str:
    """Return the `source` of an Event for selectors, falling back to `reportingComponent`."""
    source = event.get("source") or {}
    return str(source.get("component") or event.get("reportingComponent", ""))
