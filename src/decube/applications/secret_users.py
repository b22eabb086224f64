"""Finds the Secrets that objects outside of an application's revisions still need."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from decube.applications.names import RESOURCES, WORKLOAD_KINDS
from decube.applications.objects import PODS
from decube.client.kubernetes.resource import Resource
from decube.kube.pods import is_terminal, objects_referenced_by_pod

if TYPE_CHECKING:
    from decube.applications.objects import Application
    from decube.client.kubernetes.resource import Object
    from decube.kube.api import Pod

_WITH_TEMPLATES: Final = (
    *(RESOURCES[kind] for kind in (*WORKLOAD_KINDS, "CronJob")),
    Resource("apps/v1", "statefulsets"),
)


async def secrets_in_use(application: Application) -> set[str]:
    """Return the names of the Secrets that the namespace's workloads and unfinished pods name.

    Such as a hand-written CronJob, or a task that has run since before many deployments.
    """
    api, namespace = application.api, application.namespace
    pods = cast("list[Pod]", (await api.list(PODS, {}, namespace))[0])
    pods = [pod for pod in pods if not is_terminal(pod)]
    for resource in _WITH_TEMPLATES:
        pods += map(_pod_of, (await api.list(resource, {}, namespace))[0])
    references = (reference for pod in pods for reference in objects_referenced_by_pod(pod))
    return {name for resource, _, name in references if resource == "secrets"}


def _pod_of(workload: Object) -> Pod:
    template = workload["spec"].get("jobTemplate", workload)["spec"]["template"]
    return {"metadata": workload["metadata"], "spec": template["spec"]}
