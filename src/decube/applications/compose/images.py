"""Completes a service with what is known about its image: digest, health check and platform.

With `pull_policy: always`, a node pulls the tag before each deployment, and the pods get its
digest. So they are replaced only for a new image, and a rollback returns to the old one.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.applications.names import IMAGE_REPORT_ANNOTATION, object_name
from decube.cri.image_names import registry_of
from decube.images.references import is_cluster_image
from decube.kube.docker.images import ImageReport
from decube.kube.docker.pods import ANONYMOUS_PULL
from decube.kube.unnamed_volumes import protocol

if TYPE_CHECKING:
    from decube.applications.compose.inputs import Inputs
    from decube.applications.compose.project import Findings, Model, Service
    from decube.client.kubernetes.resource import Object
    from decube.kube.docker.images import HealthCheck

_IMAGE_ID_ANNOTATION: Final = "decube.io/image-id"
"""On pods whose image has no known digest: changes when they must pull it again."""
_CACHED_POLICIES: Final = ("missing", "if_not_present", "never", "build")
_NS_PER_MS: Final = 10**6


class ServiceImage(NamedTuple):
    """How the pods of a service get their image."""

    reference: str
    pull_policy: str
    pull_secrets: list[Object]
    pod_annotations: dict[str, str]
    workload_annotations: dict[str, str]


def translate_image(inputs: Inputs, service: Service, *, must_be_healthy: bool) -> ServiceImage:
    """Return a service's image. A workload's annotation asks for a new report on it."""
    reference, policy = inputs.image_of(service), service.model.get("pull_policy", "missing")
    report = inputs.image_reports.get(service.name, ImageReport())
    secrets = pull_secrets_of(inputs, service)
    annotations = {ANONYMOUS_PULL: "true"} if secrets else {}
    is_built = "build" in service.model or is_cluster_image(reference)
    # Policies such as `daily` count as `always`.
    is_pulled = not is_built and policy not in _CACHED_POLICIES and "@" not in reference
    pull_policy = "Never" if policy == "never" and not is_built else "IfNotPresent"
    if is_pulled and report.digest and report.name == reference:
        reference = f"{reference}@{report.digest}"
    elif is_pulled:
        pull_policy = "Always"
        annotations |= {_IMAGE_ID_ANNOTATION: report.id} if report.id else {}
    needs_check = must_be_healthy and _lacks_health_check(service)
    needs_report = is_pulled or needs_check or _lacks_command(service)
    own = {IMAGE_REPORT_ANNOTATION: protocol.encode(report)} if needs_report else {}
    return ServiceImage(reference, pull_policy, secrets, annotations, own)


def pull_secret_name(application: str, image: str) -> str:
    """Return the name of the Secret with an application's logins to an image's registry."""
    return f"{application}.registry-{object_name(registry_of(image))}"


def pull_secrets_of(inputs: Inputs, service: Service) -> list[Object]:
    """Return the `imagePullSecrets` for a service's image."""
    name = pull_secret_name(inputs.project.name, inputs.image_of(service))
    is_needed = name in inputs.pull_secrets and "build" not in service.model
    return [{"name": name}] if is_needed else []


def with_image_settings(
    inputs: Inputs, service: Service, findings: Findings, *, must_be_healthy: bool
) -> Service:
    """Return a service as if its file stated the platform, command and check of its image."""
    model = dict(service.model)
    if not model.get("platform") and (platform := _built_platform(inputs, service)):
        model["platform"] = platform
    report = inputs.image_reports.get(service.name, ImageReport())
    if _lacks_command(service) and service.name in inputs.image_reports:
        model["command"] = list(report.command)
        if not report.command:
            findings.error(service.path("entrypoint"), "add a `command`: its image shows no CMD")
    if must_be_healthy and _lacks_health_check(service):
        check, key = report.health_check, service.path("healthcheck")
        if check and check.test and check.test[0] in ("CMD", "CMD-SHELL"):
            model["healthcheck"] = _as_model(check) | (model.get("healthcheck") or {})
        elif check and report.name == inputs.image_of(service):
            findings.error(key, "`service_healthy` needs one, and the image has no HEALTHCHECK")
        elif service.name in inputs.image_reports:
            findings.warn(key, "no node has read the image's HEALTHCHECK, so others start early")
    return service._replace(model=model)


def _built_platform(inputs: Inputs, service: Service) -> str:
    """Return the platform for which this deployment builds a service's image, or ""."""
    for builder in inputs.project.services:
        if "build" in builder.model and inputs.image_of(builder) == inputs.image_of(service):
            stated = builder.model["build"].get("platforms") or [builder.model.get("platform")]
            return stated[0] or inputs.default_platform
    return ""


def _lacks_command(service: Service) -> bool:
    """Return whether a service runs its image's `CMD` without the entrypoint, as no pod can."""
    return service.model.get("entrypoint") in ([], [""]) and not service.model.get("command")


def _lacks_health_check(service: Service) -> bool:
    stated = service.model.get("healthcheck") or {}
    return not stated.get("test") and not stated.get("disable")


def _as_model(check: HealthCheck) -> Model:
    durations_ns = {
        "interval": check.interval_ns,
        "timeout": check.timeout_ns,
        "start_interval": check.start_interval_ns,
    }
    durations = {key: f"{ns // _NS_PER_MS}ms" for key, ns in durations_ns.items() if ns > 0}
    return {"test": list(check.test or ()), "retries": max(0, check.retries), **durations}
