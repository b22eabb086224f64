"""The strategies of Events, in the core group and in `events.k8s.io`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.field_errors import IMMUTABLE, FieldErrorList
from decube.kube.validation import formats
from decube.kube.validation.values import validate_string_format
from decube.registry.storage.versions import EVENTS_GROUP_FIELDS, events_v1_event_to_core
from decube.registry.strategies.base import StatuslessStrategy

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.kube.metadata import Object

_NAMESPACE_MISMATCH: Final = "does not match event.namespace"
_LENGTHS_MAX: Final = {"reportingInstance": 128, "action": 128, "reason": 128}
_MESSAGE_MAX: Final = 1024
_TYPES: Final = ("Normal", "Warning")
_DEPRECATED_FIELDS: Final = ("firstTimestamp", "lastTimestamp", "count", "source")
_MUTABLE_FIELDS: Final = frozenset({"metadata", "series", "kind", "apiVersion"})
_NAMESPACES_FOR_CLUSTER_SCOPE: Final = ("default", "kube-system")


class CoreEventStrategy(StatuslessStrategy):
    """The strategy of `v1` Events."""

    allows_plain_finalizers = True
    validate_name: Callable[[str], str] = staticmethod(formats.path_segment_error)

    def validate(self, event: Object, errors: FieldErrorList) -> None:
        """Validate an Event's namespace and, with an `eventTime`, its `events.k8s.io` fields."""
        namespace = event["metadata"].get("namespace", "")
        involved_namespace = event["involvedObject"].get("namespace", "")
        if event.get("eventTime") is None:
            if namespace != (involved_namespace or "default"):
                errors.invalid("involvedObject.namespace", involved_namespace, _NAMESPACE_MISMATCH)
            return
        if not involved_namespace and namespace not in _NAMESPACES_FOR_CLUSTER_SCOPE:
            errors.invalid("involvedObject.namespace", involved_namespace, _NAMESPACE_MISMATCH)
        if component := event.get("reportingComponent"):
            validate_string_format(
                component, formats.qualified_name_error, "reportingComponent", errors
            )
        else:
            errors.required("reportingComponent")
        for name, length_max in _LENGTHS_MAX.items():
            if not event.get(name):
                errors.required(name)
            elif len(event[name].encode()) > length_max:
                errors.invalid(name, "", f"can have at most {length_max} characters")
        if len(event.get("message", "").encode()) > _MESSAGE_MAX:
            errors.invalid("message", "", f"can have at most {_MESSAGE_MAX} characters")


class EventsV1Strategy(CoreEventStrategy):
    """The strategy of `events.k8s.io/v1` Events, which may not set the deprecated fields."""

    allows_plain_finalizers = False
    validate_name: Callable[[str], str] = staticmethod(formats.subdomain)

    def validate(self, event: Object, errors: FieldErrorList) -> None:
        """Validate an Event after conversion to core `v1`, whose field names the errors use."""
        super().validate(events_v1_event_to_core(event), errors)

    def validate_create(self, event: Object, errors: FieldErrorList) -> None:
        """Validate a new Event's `series`, `eventTime` and `type`, and reject deprecated fields."""
        self.validate(event, errors)
        _validate_event_series(event, errors)
        if not event.get("eventTime"):
            errors.required("eventTime")
        if event.get("type") not in _TYPES:
            errors.invalid("type", "", f"has invalid value: {event.get('type', '')}")
        for name in _DEPRECATED_FIELDS:
            if event.get(EVENTS_GROUP_FIELDS[name]):
                errors.invalid(name, "", "needs to be unset")

    def validate_against_old_object(
        self, event: Object, old: Object, errors: FieldErrorList
    ) -> None:
        """Validate that an Event update changes only `series` and the metadata."""
        if event.get("series") != old.get("series"):
            _validate_event_series(event, errors)
        event, old = events_v1_event_to_core(event), events_v1_event_to_core(old)
        for name in (event.keys() | old.keys()) - _MUTABLE_FIELDS:
            if event.get(name) != old.get(name):
                errors.invalid(name, event.get(name), IMMUTABLE)


def _validate_event_series(event: Object, errors: FieldErrorList) -> None:
    series = event.get("series")
    if series is not None:
        if series.get("count", 0) < 2:  # noqa: PLR2004 - a series has several events
            errors.invalid("series.count", "", "should be at least 2")
        if not series.get("lastObservedTime"):
            errors.required("series.lastObservedTime")
