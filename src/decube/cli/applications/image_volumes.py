"""Gives the inputs of a deployment what nodes know about its images, such as their `VOLUME`s."""

from typing import TYPE_CHECKING

from decube.applications.compose.completions import next_runs
from decube.applications.inspection import (
    Inspection,
    known_image_reports,
    known_image_volumes,
    workloads_to_inspect,
)
from decube.applications.names import SERVICE_LABEL, WORKLOAD_KINDS, reference_of
from decube.applications.unnamed_volumes import ImageVolumes, image_volumes_of
from decube.kube.docker.images import ImageReport

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.applications.compose.inputs import Inputs
    from decube.applications.objects import Application
    from decube.client.kubernetes.resource import Object

    Translate = Callable[[Inputs], list[Object]]


async def with_image_volumes(
    application: Application,
    inputs: Inputs,
    translate: Translate,
    inspection: Inspection | None = None,
) -> tuple[Inputs, list[str]]:
    """Return the inputs with what the cluster knows, and the services whose image it does not.

    Those are assumed to have the `VOLUME`s of their previous image. Raises `DecubeError`.
    """
    stored, pods = await application.read(WORKLOAD_KINDS), await application.pods()
    known = known_image_volumes(stored.values(), pods)
    # A second call of one deployment must not repeat the tasks that it has just run.
    inputs = inputs._replace(runs=next_runs(inputs.project, stored, pods) | dict(inputs.runs))
    objects = translate(inputs._replace(image_volumes={}, image_reports={}))
    # A claim would make a Job of an earlier release a new one, and so run a migration again.
    unchanged = {
        obj["metadata"]["labels"][SERVICE_LABEL]
        for obj in objects
        if obj["kind"] == "Job" and reference_of(obj) in stored
        if image_volumes_of(stored[reference_of(obj)]) is None
    }
    known = {service: volumes for service, volumes in known.items() if service not in unchanged}
    workloads = {
        service: obj
        for obj in workloads_to_inspect(objects, stored.values())
        if (service := obj["metadata"]["labels"][SERVICE_LABEL]) not in unchanged
    }
    found = await inspection.run(list(workloads.values())) if inspection else {}
    for service, paths in found.items():
        known[service] = known.get(service, ImageVolumes())._replace(paths=paths)
    reports = known_image_reports(stored.values())
    if inspection:
        for service in workloads:
            earlier = reports.get(service, ImageReport())
            reports[service] = inspection.report_after_run(service, earlier)
    inputs = inputs._replace(image_volumes=known, image_reports=reports)
    return inputs, sorted(workloads.keys() - found.keys())
