"""APIServices. Requests are never passed on to other servers, and the status of each says that."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.registry.strategies.base import Described
from decube.parts.orchestrator.validation import formats

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_NOT_PASSED_ON: Final = (
    "DeCube passes no requests on to the server of an APIService: only built-in kinds, "
    "metrics.k8s.io and CustomResourceDefinitions are served"
)


class ApiServices(Described):
    """The groups and versions of the API."""

    has_generation = False
    validate_name: Callable[[str], str] = staticmethod(formats.path_segment)

    def set_defaults(self, item: Object) -> None:
        """Use the port of HTTPS."""
        if "service" in item["spec"]:
            item["spec"]["service"].setdefault("port", 443)

    def prepare_for_create(self, item: Object) -> None:
        """Say whether the group is served."""
        item["status"] = _status(item)

    def prepare_for_update(self, item: Object, before: Object) -> None:
        """Keep the status while it is true."""
        is_same = ("service" in item["spec"]) == ("service" in before["spec"])
        item["status"] = before.get("status", {}) if is_same else _status(item)

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check that the name is that of the group and version."""
        name, spec = item["metadata"].get("name", ""), item["spec"]
        wanted = f"{spec.get('version', '')}.{spec.get('group', '')}"
        if name != wanted:
            causes.invalid(
                "metadata.name", name, f'must be `spec.version+"."+spec.group`: "{wanted}"'
            )

    def warnings_on_create(self, item: Object) -> tuple[str, ...]:
        """Say that another server gets no requests."""
        return (_NOT_PASSED_ON,) if "service" in item["spec"] else ()


def local_service(group: str, version: str, now: str) -> Object:
    """Return the APIService of a built-in group, in its stored form."""
    spec = {
        "group": group,
        "version": version,
        "groupPriorityMinimum": 17000,
        "versionPriority": 15,
    }
    item = {
        "kind": "APIService",
        "apiVersion": "apiregistration.k8s.io/v1",
        "metadata": {"name": f"{version}.{group}", "creationTimestamp": now},
        "spec": {name: value for name, value in spec.items() if value},
    }
    return {**item, "status": _status(item)}


def _status(item: Object) -> Object:
    status, reason, message = "True", "Local", "Local APIServices are always available"
    if "service" in item["spec"]:
        status, reason, message = "False", "NotSupported", _NOT_PASSED_ON
    condition = {
        "type": "Available",
        "status": status,
        "lastTransitionTime": item["metadata"]["creationTimestamp"],
        "reason": reason,
        "message": message,
    }
    return {"conditions": [condition]}
