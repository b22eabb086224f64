"""Lets a service that does one task and exits with 0 run once for each deployment.

A file does not tell such a service from a server without `restart`. So both are Deployments whose
pods may complete. A completed pod stays, and the next deployment replaces it by a new template.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.applications.compose.network import ports_of
from decube.applications.workload_state import completed_pods
from decube.kube.docker.pods import MAY_COMPLETE

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.applications.compose.project import Project, Service
    from decube.client.kubernetes.resource import Object

_FIRST_RUN: Final = "true"


def restart_policy_of(service: Service) -> str:
    """Return `no`, `always`, `unless-stopped`, `on-failure` or `on-failure:ATTEMPTS`."""
    condition = (service.deploy.get("restart_policy") or {}).get("condition")
    policy: str = service.model.get("restart") or condition or "no"
    return {"none": "no", "any": "always"}.get(policy, policy)


def completion_annotations(service: Service, run: str, *, is_depended_on: bool) -> dict[str, str]:
    """Return the annotation that lets a service's pods complete, unless they must keep running.

    It `is_depended_on` if it has a domain, or another service awaits it as healthy.
    """
    # If such a service exits, its deployment must fail, so that the previous version stays.
    is_server = (
        is_depended_on
        or any(port.public for port in ports_of(service))
        or restart_policy_of(service) in ("always", "unless-stopped")
        or service.deploy.get("mode") == "global"
    )
    return {} if is_server else {MAY_COMPLETE: run or _FIRST_RUN}


def next_runs(
    project: Project, stored: Mapping[str, Object], pods: Sequence[Object]
) -> dict[str, str]:
    """Return `Inputs.runs`, from an application's stored workloads by reference, and its pods."""
    runs = dict.fromkeys((service.name for service in project.services), _FIRST_RUN)
    for name in runs:
        if workload := stored.get(f"deployment/{name}"):
            annotations = workload["spec"]["template"]["metadata"].get("annotations") or {}
            uids = (pod["metadata"]["uid"] for pod in completed_pods(workload, pods))
            runs[name] = max(uids, default=annotations.get(MAY_COMPLETE, _FIRST_RUN))
    return runs
