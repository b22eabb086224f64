"""Plans for a database that has its Cluster: updates, its health, and lost instances. Pure.

The operator takes a standby that no longer follows the primary for ready, so the primary is asked.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.applications.compose.databases.translation import image_volume_of
from decube.applications.databases.guards import explain_two_databases
from decube.applications.databases.jobs import own_jobs, plan_job
from decube.applications.databases.lost_instances import (
    REPLACEMENT_DELAY_S,
    has_room,
    plan_lost_instances,
)
from decube.applications.databases.manifests import (
    CHECKED_ANNOTATION,
    RESTARTED_AT,
    VERSION_ANNOTATION,
    new_cluster,
    new_job,
)
from decube.applications.databases.observed import (
    DatabasePlan,
    Step,
    delete,
    has_files,
    report,
    usable_nodes,
)
from decube.applications.unnamed_volumes import claim_name
from decube.kube.conditions import is_condition_true
from decube.kube.databases.instances import INSTANCE_LABEL, INSTANCES, OUTDATED, stage_of
from decube.kube.databases.replicated import DatabaseStatus, last_status_of
from decube.kube.metadata import annotations_of, labels_of, name_of, uid_of

if TYPE_CHECKING:
    from decube.applications.databases.observed import ObservedDatabase
    from decube.client.kubernetes.resource import Object
    from decube.kube.databases.replicated import DatabaseSpec

_HEALTHY: Final = "Cluster in healthy state"


def plan_running(
    observed: ObservedDatabase, deployment: Object, spec: DatabaseSpec, cluster: Object
) -> DatabasePlan:
    """Return the next steps. A change that fails does not keep a lost instance from a successor."""
    status, steps = _judge(observed, deployment, cluster), plan_lost_instances(observed, deployment)
    if update := _plan_update(observed, deployment, spec, cluster):
        return DatabasePlan(update.status, (*steps, *update.steps))
    steps += delete(own_jobs(observed))
    volume = observed.volumes.get(spec.volume)
    if status.state == "Ready" and stage_of(volume) == OUTDATED:
        steps += delete(replaced_volumes(observed, deployment, spec))
    elif status.state == "Ready" and has_files(volume) and not stage_of(volume):
        # It could not start again after a stop.
        detail, step = explain_two_databases(spec.volume, observed.claims[0])
        status = DatabaseStatus(state="Degraded", detail=detail, next_step=step)
    return DatabasePlan(status, steps)


def replaced_volumes(
    observed: ObservedDatabase, deployment: Object, spec: DatabaseSpec
) -> list[Object]:
    """Return the claims that a conversion has left over, the one with the mark last.

    A service with its own PGDATA also has the image's volume, which would bind it to a node later.
    Any other volume has the user's files.
    """
    of_image = claim_name(labels_of(deployment), image_volume_of(spec.format))
    claims = (observed.volumes.get(name) for name in dict.fromkeys((of_image, spec.volume)))
    return [claim for claim in claims if claim and has_files(claim)]


def _plan_update(
    observed: ObservedDatabase, deployment: Object, spec: DatabaseSpec, cluster: Object
) -> DatabasePlan | None:
    is_initialized = is_condition_true(cluster.get("status", {}).get("conditions"), "Initialized")
    desired = new_cluster(deployment, spec, observed.namespace_uid, is_initialized=is_initialized)
    desired["metadata"]["uid"] = uid_of(cluster)
    old, new = annotations_of(cluster), annotations_of(desired)
    if old.get(CHECKED_ANNOTATION) != new[CHECKED_ANNOTATION]:
        # The instances would notice a wrong setting only at their next start, and all of them.
        job = new_job(deployment, spec, "check")
        if check := plan_job(observed, job, "Starting", "checking its image and settings"):
            return check
    has_bootstrap = desired["spec"]["bootstrap"].keys() == cluster["spec"]["bootstrap"].keys()
    if old.get(VERSION_ANNOTATION) != new[VERSION_ANNOTATION] or not has_bootstrap:
        return report("Starting", "updating its instances", Step("apply", desired))
    return None


def _judge(observed: ObservedDatabase, deployment: Object, cluster: Object) -> DatabaseStatus:
    pods = {name_of(pod): pod for pod in observed.pods if observed.is_serving(pod)}
    primary, phase = observed.serving_primary, cluster.get("status", {}).get("phase", "")
    standbys = [name for name in observed.streaming or () if name in pods]
    count = f"{(primary in pods) + len(standbys)} of {INSTANCES} instances ready"
    if primary in pods and len(standbys) >= INSTANCES - 1:
        if phase == _HEALTHY and all(_is_current(pod, cluster) for pod in pods.values()):
            node = pods[primary]["spec"]["nodeName"]
            return DatabaseStatus(state="Ready", detail=f"{count}, the primary on {node}")
        return DatabaseStatus(state="Starting", detail=f"updating its instances: {count}")
    status = _explain(observed, deployment, {primary, *standbys} & pods.keys())
    if primary in pods and observed.streaming is None and not status.detail:
        status = replace(status, detail=f"the primary {primary} does not respond")
    detail = f"{count}: {status.detail or phase.lower() or 'the operator has not started it'}"
    if not last_status_of(deployment).rolled_out:
        return replace(
            status, state="Copying" if observed.is_cloning else "Starting", detail=detail
        )
    if primary in pods and standbys:
        return replace(status, detail=detail)
    return replace(status, state="Unavailable", detail=f"cannot commit, with {detail}")


def _explain(observed: ObservedDatabase, deployment: Object, working: set[str]) -> DatabaseStatus:
    """Return why an instance is missing, if there is more to say than the operator's phase."""
    status = DatabaseStatus(state="Degraded", detail="")
    missing = sorted({name_of(claim) for claim in observed.claims} - working)
    minutes = REPLACEMENT_DELAY_S // 60
    for name in missing:
        if observed.is_down(node := observed.nodes_of_claims.get(name, "")):
            step = "start that machine"
            if len(working) < INSTANCES - 1:
                step += ": two instances are needed to commit, and to choose a primary"
            elif has_room(observed, deployment, name):
                step += f", or wait: after {minutes} minutes, another one gets an instance"
            else:
                step += ", or add one, which then gets an instance"
            return replace(
                status, detail=f"{name} is on {node}, which is not ready", next_step=step
            )
    if len(usable := usable_nodes(deployment, observed.nodes.values())) < INSTANCES:
        detail = f"it needs {INSTANCES} machines, and can use {len(usable)}"
        return replace(status, detail=detail, next_step="add or uncordon a machine")
    pods = (pod for pod in observed.pods if labels_of(pod).get(INSTANCE_LABEL) in missing)
    if pod := next((pod for pod in pods if pod["status"].get("phase") != "Succeeded"), None):
        status = replace(status, pod=name_of(pod))
        if observed.streaming and observed.is_serving(pod):
            step = f"wait: after {minutes} minutes, it is replaced"
            return replace(
                status, detail=f"{status.pod} does not follow the primary", next_step=step
            )
    return status


def _is_current(pod: Object, cluster: Object) -> bool:
    own, new, container = annotations_of(pod), annotations_of(cluster), pod["spec"]["containers"][0]
    return (
        own.get(VERSION_ANNOTATION) == new.get(VERSION_ANNOTATION)
        and new.get(RESTARTED_AT) in (None, own.get(RESTARTED_AT))
        and container["image"] == cluster["spec"]["imageName"]
        and container.get("envFrom") == cluster["spec"].get("envFrom")
    )
