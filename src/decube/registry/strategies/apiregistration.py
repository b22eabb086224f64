"""The strategy of APIServices, which register an API group version for API aggregation."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.net.addresses import PORT_MAX
from decube.kube.api import APIService, APIServiceCondition, APIServiceSpec
from decube.kube.validation import formats
from decube.registry.strategies.base import Strategy

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.kube.field_errors import FieldErrorList


class ApiPriority(NamedTuple):
    """An APIService's `groupPriorityMinimum` and `versionPriority`, which order discovery."""

    group: int
    version: int


BUILT_IN_PRIORITY: Final = ApiPriority(17000, 15)
CUSTOM_PRIORITY: Final = ApiPriority(1000, 100)
AUTOMANAGED_LABEL: Final = "kube-aggregator.kubernetes.io/automanaged"
"""The label of the local APIServices that the server creates: "true" for those of CRDs."""
_PRIORITIES_MAX: Final = {"groupPriorityMinimum": 20000, "versionPriority": 1000}
_CONDITION_STATUSES: Final = ("True", "False", "Unknown")
_SKIP_VERIFY: Final = "spec.insecureSkipTLSVerify"


class APIServiceStrategy(Strategy[APIService]):
    """The strategy of APIServices."""

    requires_resource_version = True
    allows_plain_finalizers = True
    has_generation = False
    validate_name: Callable[[str], str] = staticmethod(formats.path_segment_error)

    def set_defaults(self, api_service: APIService) -> None:
        """Default `spec.service.port` to 443."""
        if "service" in api_service["spec"]:
            api_service["spec"]["service"].setdefault("port", 443)

    def prepare_for_create(self, api_service: APIService) -> None:
        """Reset the status, and mark a local APIService (no `spec.service`) as `Available`."""
        api_service["status"] = {}
        if "service" not in api_service["spec"]:
            now = api_service["metadata"]["creationTimestamp"]
            api_service["status"] = {"conditions": [local_available_condition(now)]}

    def validate(self, api_service: APIService, errors: FieldErrorList) -> None:
        """Validate the name, the priorities and the Service, like `ValidateAPIService`."""
        name, spec = api_service["metadata"].get("name", ""), api_service["spec"]
        expected = f"{spec.get('version', '')}.{spec.get('group', '')}"
        if name != expected:
            errors.invalid(
                "metadata.name", name, f'must be `spec.version+"."+spec.group`: "{expected}"'
            )
        _validate_group_version_and_priorities(spec, errors)
        if "service" in spec:
            _validate_remote_api_service(spec, errors)
        else:
            _validate_local_api_service(spec, errors)

    def validate_status_update(
        self, api_service: APIService, _: APIService, errors: FieldErrorList
    ) -> None:
        """Validate the `status` field of each of an APIService's conditions."""
        for index, condition in enumerate(api_service["status"].get("conditions") or ()):
            if (status := condition.get("status", "")) not in _CONDITION_STATUSES:
                path = f"status.conditions[{index}].status"
                errors.unsupported(path, status, _CONDITION_STATUSES)


def local_available_condition(now: str) -> APIServiceCondition:
    """Return the condition `Available` of an APIService that this server serves itself."""
    return {
        "type": "Available",
        "status": "True",
        "lastTransitionTime": now,
        "reason": "Local",
        "message": "Local APIServices are always available",
    }


def build_local_api_service(
    group: str, version: str, priority: ApiPriority, automanaged: str
) -> APIService:
    """Return the APIService of a group version that this server serves itself."""
    spec: APIServiceSpec = {
        "version": version,
        "groupPriorityMinimum": priority.group,
        "versionPriority": priority.version,
    }
    return {
        "kind": "APIService",
        "apiVersion": "apiregistration.k8s.io/v1",
        "metadata": {"name": f"{version}.{group}", "labels": {AUTOMANAGED_LABEL: automanaged}},
        "spec": {"group": group, **spec} if group else spec,
    }


def build_built_in_api_service(group: str, version: str, now: str) -> APIService:
    """Return the APIService of a built-in group version, with its creation time and status."""
    api_service = build_local_api_service(group, version, BUILT_IN_PRIORITY, "onstart")
    api_service["metadata"]["creationTimestamp"] = now
    return {**api_service, "status": {"conditions": [local_available_condition(now)]}}


def _validate_group_version_and_priorities(spec: APIServiceSpec, errors: FieldErrorList) -> None:
    group, version = spec.get("group", ""), spec.get("version", "")
    if not group and version != "v1":
        errors.required(
            "spec.group", "only v1 may have an empty group and it better be legacy kube"
        )
    if group and (message := formats.subdomain(group)):
        errors.invalid("spec.group", group, message)
    if message := formats.dns_1035_label(version):
        errors.invalid("spec.version", version, message)
    priorities = spec.get("groupPriorityMinimum", 0), spec.get("versionPriority", 0)
    for (field, maximum), priority in zip(_PRIORITIES_MAX.items(), priorities, strict=True):
        if not 0 < priority <= maximum:
            errors.invalid(f"spec.{field}", priority, f"must be positive and less than {maximum}")


def _validate_local_api_service(spec: APIServiceSpec, errors: FieldErrorList) -> None:
    if bundle := spec.get("caBundle"):
        size = f"{len(bundle.rstrip('=')) * 3 // 4} bytes"
        errors.invalid("spec.caBundle", size, "local APIServices may not have a caBundle")
    if skips := spec.get("insecureSkipTLSVerify"):
        errors.invalid(_SKIP_VERIFY, skips, "local APIServices may not have insecureSkipTLSVerify")


def _validate_remote_api_service(spec: APIServiceSpec, errors: FieldErrorList) -> None:
    service = spec["service"]
    for field in ("namespace", "name"):
        if not service.get(field):
            errors.required(f"spec.service.{field}")
    if not 0 < service["port"] <= PORT_MAX:
        detail = f"port is not valid: must be between 1 and {PORT_MAX}, inclusive"
        errors.invalid("spec.service.port", service["port"], detail)
    if (skips := spec.get("insecureSkipTLSVerify")) and spec.get("caBundle"):
        errors.invalid(_SKIP_VERIFY, skips, "may not be true if caBundle is present")
