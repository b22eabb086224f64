"""Events."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.field_errors import IMMUTABLE
from decube.parts.orchestrator.registry.storage.versions import EVENTS_GROUP_FIELDS, event_to_core
from decube.parts.orchestrator.registry.strategies.base import Data
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.values import check_form

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_DIFFERS: Final = "does not match event.namespace"
_LENGTHS_MAX: Final = {"reportingInstance": 128, "action": 128, "reason": 128}
_MESSAGE_MAX: Final = 1024
_TYPES: Final = ("Normal", "Warning")
_OLD: Final = ("firstTimestamp", "lastTimestamp", "count", "source")
_CHANGEABLE: Final = frozenset({"metadata", "series", "kind", "apiVersion"})
_OF_CLUSTER: Final = ("default", "kube-system")


class Events(Data):
    """The rules of events. Those with an `eventTime` come from newer programs."""

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check an event."""
        namespace = item["metadata"].get("namespace", "")
        about = item["involvedObject"].get("namespace", "")
        if item.get("eventTime") is None:
            if namespace != (about or "default"):
                causes.invalid("involvedObject.namespace", about, _DIFFERS)
            return
        if not about and namespace not in _OF_CLUSTER:
            causes.invalid("involvedObject.namespace", about, _DIFFERS)
        if component := item.get("reportingComponent"):
            check_form(component, formats.qualified_name, "reportingComponent", causes)
        else:
            causes.required("reportingComponent")
        for name, length_max in _LENGTHS_MAX.items():
            if not item.get(name):
                causes.required(name)
            elif len(item[name].encode()) > length_max:
                causes.invalid(name, "", f"can have at most {length_max} characters")
        if len(item.get("message", "").encode()) > _MESSAGE_MAX:
            causes.invalid("message", "", f"can have at most {_MESSAGE_MAX} characters")


class NewerEvents(Events):
    """The rules of `events.k8s.io/v1`, which cannot set the fields of the old form."""

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check an event. Causes name the fields of the old form, as in Kubernetes."""
        super().validate(event_to_core(item), causes)

    def validate_create(self, item: Object, causes: FieldErrors) -> None:
        """Check a new event."""
        self.validate(item, causes)
        _check_series(item, causes)
        if not item.get("eventTime"):
            causes.required("eventTime")
        if item.get("type") not in _TYPES:
            causes.invalid("type", "", f"has invalid value: {item.get('type', '')}")
        for name in _OLD:
            if item.get(EVENTS_GROUP_FIELDS[name]):
                causes.invalid(name, "", "needs to be unset")

    def validate_transition(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check that only the series has changed."""
        if item.get("series") != before.get("series"):
            _check_series(item, causes)
        item, before = event_to_core(item), event_to_core(before)
        for name in (item.keys() | before.keys()) - _CHANGEABLE:
            if item.get(name) != before.get(name):
                causes.invalid(name, item.get(name), IMMUTABLE)


def _check_series(item: Object, causes: FieldErrors) -> None:
    series = item.get("series")
    if series is not None:
        if series.get("count", 0) < 2:  # noqa: PLR2004 - a series has several events
            causes.invalid("series.count", "", "should be at least 2")
        if not series.get("lastObservedTime"):
            causes.required("series.lastObservedTime")
