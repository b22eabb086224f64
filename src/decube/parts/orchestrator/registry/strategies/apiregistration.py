"""The group `apiregistration.k8s.io`. There is no aggregation layer: no request is proxied."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from decube.parts.orchestrator.model.api import APIService, APIServiceCondition, APIServiceStatus
from decube.parts.orchestrator.registry.strategies.base import Strategy
from decube.parts.orchestrator.validation import formats

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.parts.orchestrator.model.field_errors import FieldErrorList
    from decube.parts.orchestrator.model.metadata import Object

_NOT_PROXIED: Final = (
    "DeCube passes no requests on to the server of an APIService: only built-in kinds, "
    "metrics.k8s.io and CustomResourceDefinitions are served"
)


class APIServiceStrategy(Strategy[APIService]):
    """The strategy of APIServices. Marks an APIService that points to a Service as unavailable."""

    requires_resource_version = True
    allows_plain_finalizers = True
    has_generation = False
    validate_name: Callable[[str], str] = staticmethod(formats.path_segment_error)

    def set_defaults(self, api_service: APIService) -> None:
        """Default the port of the Service to 443."""
        if "service" in api_service["spec"]:
            api_service["spec"]["service"].setdefault("port", 443)

    def prepare_for_create(self, api_service: APIService) -> None:
        """Set the `Available` condition of a new APIService."""
        api_service["status"] = _build_api_service_status(api_service)

    def prepare_for_update(self, api_service: APIService, old: APIService) -> None:
        """Keep an APIService's status, unless `spec.service` was added or removed."""
        is_same = ("service" in api_service["spec"]) == ("service" in old["spec"])
        api_service["status"] = (
            old.get("status", {}) if is_same else _build_api_service_status(api_service)
        )

    def validate(self, api_service: APIService, errors: FieldErrorList) -> None:
        """Validate that an APIService's name is `VERSION.GROUP`."""
        name, spec = api_service["metadata"].get("name", ""), api_service["spec"]
        expected = f"{spec.get('version', '')}.{spec.get('group', '')}"
        if name != expected:
            errors.invalid(
                "metadata.name", name, f'must be `spec.version+"."+spec.group`: "{expected}"'
            )

    def warnings_on_create(self, api_service: APIService) -> tuple[str, ...]:
        """Warn that requests are not proxied to `spec.service`."""
        return (_NOT_PROXIED,) if "service" in api_service["spec"] else ()


def build_local_api_service(group: str, version: str, now: str) -> Object:
    """Return the APIService of a built-in group version, in its stored form."""
    spec = {
        "group": group,
        "version": version,
        "groupPriorityMinimum": 17000,
        "versionPriority": 15,
    }
    api_service = {
        "kind": "APIService",
        "apiVersion": "apiregistration.k8s.io/v1",
        "metadata": {"name": f"{version}.{group}", "creationTimestamp": now},
        "spec": {name: value for name, value in spec.items() if value},
    }
    return {**api_service, "status": _build_api_service_status(cast("APIService", api_service))}


def _build_api_service_status(api_service: APIService) -> APIServiceStatus:
    status, reason, message = "True", "Local", "Local APIServices are always available"
    if "service" in api_service["spec"]:
        status, reason, message = "False", "NotSupported", _NOT_PROXIED
    condition: APIServiceCondition = {
        "type": "Available",
        "status": status,
        "lastTransitionTime": api_service["metadata"]["creationTimestamp"],
        "reason": reason,
        "message": message,
    }
    return {"conditions": [condition]}
