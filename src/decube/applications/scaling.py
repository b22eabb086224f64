"""The replicas of a service that `decube apps scale` has changed. Pure.

Its Deployment records the number in the file at that time. While the file keeps that number,
deployments and rollbacks keep the chosen one.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.applications.names import SERVICE_LABEL
from decube.kit.errors import Invalid
from decube.kube.databases.replicated import STOPPED_ANNOTATION, is_replicated_database
from decube.kube.fencing.marks import singleton_of
from decube.kube.metadata import annotations_of

if TYPE_CHECKING:
    from decube.client.kubernetes.resource import Object

SCALED_FROM_ANNOTATION: Final = "decube.io/scaled-from"
"""On Deployments: the replicas in the file when a user chose another number."""


def plan_scale(workload: Object, replicas: int, declared: int) -> Object:
    """Return the patch for a stored workload whose file has `declared`. Raises `Invalid`."""
    service = workload["metadata"]["labels"][SERVICE_LABEL]
    if workload["kind"] != "Deployment":
        how = "once" if workload["kind"] == "Job" else "on every node"
        raise Invalid(f"{service} cannot be scaled, because it runs {how}")
    if replicas > 1 and singleton_of(workload["spec"]["template"]):
        raise Invalid(
            f"{service} can have only one replica, because it is a singleton",
            hint="if it may run twice, remove `singleton` from its `x-decube` in the file",
        )
    if is_replicated_database(workload):
        if replicas > 1:
            raise Invalid(f"{service} is a replicated database: 0 stops it, and 1 starts it")
        return {"metadata": {"annotations": {STOPPED_ANNOTATION: None if replicas else "true"}}}
    if replicas > 1 and not _may_run_twice(workload):
        raise Invalid(
            f"{service} can have only one replica, because it writes to a volume",
            hint="if its containers may share the volume, give it `deploy.replicas` in the file",
        )
    annotations = {SCALED_FROM_ANNOTATION: None if replicas == declared else str(declared)}
    metadata = {"uid": workload["metadata"]["uid"], "annotations": annotations}
    return {"metadata": metadata, "spec": {"replicas": replicas}}


def keeps_scale(old: Object, new: Object) -> bool:
    """Return whether the replicas of a stored object outlast its update."""
    if new["kind"] != "Deployment":
        return False
    declared = str(new["spec"]["replicas"])
    is_file_unchanged = annotations_of(old).get(SCALED_FROM_ANNOTATION) == declared
    return is_file_unchanged and (old["spec"]["replicas"] <= 1 or _may_run_twice(new))


def ends_scale(old: Object, new: Object) -> bool:
    """Return whether an update ends a number of replicas that a user has chosen."""
    return SCALED_FROM_ANNOTATION in annotations_of(old) and not keeps_scale(old, new)


def with_kept_scale(old: Object | None, new: Object) -> Object:
    """Return the object to apply over a stored one."""
    if old is None or not keeps_scale(old, new):
        return new
    return new | {"spec": new["spec"] | {"replicas": old["spec"]["replicas"]}}


def describe_scale(old: Object, new: Object) -> str:
    """Return what an update does to replicas that differ from those of the file, or ""."""
    if new["kind"] != "Deployment":
        return ""
    running, declared = old["spec"]["replicas"], new["spec"]["replicas"]
    if running == declared:
        return ""
    if keeps_scale(old, new):
        return f"stays at {running} by `decube apps scale`; the file has {declared}"
    return f"is scaled from {running} to {declared}, as the file says"


def _may_run_twice(deployment: Object) -> bool:
    """Return whether a service is no singleton, and its pods may share its volumes."""
    template = deployment["spec"]["template"]
    affinity = template["spec"].get("affinity") or {}
    return "podAntiAffinity" not in affinity and not singleton_of(template)
