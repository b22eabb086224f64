"""Plans how a database gets its Cluster, loses it, and moves between its two forms. Pure.

The data are either in the service's volume or in the claims of the instances. A conversion takes
the same steps in both directions, and the claims record each:

1. The target is marked `incomplete`, and a Job copies and checks the files.
2. The source is marked `outdated`. From here on, the target counts.
3. The target loses its mark, and is started.
4. The source is deleted when the database is ready, and so goes to its node's trash.

If both have files and neither has a mark, as after some restores, a person decides.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.applications.databases.guards import explain_two_databases
from decube.applications.databases.jobs import own_jobs, plan_job
from decube.applications.databases.manifests import FINALIZER, new_cluster, new_first_claim, new_job
from decube.applications.databases.observed import DatabasePlan, Step, delete, has_files, report
from decube.applications.databases.running import plan_running, replaced_volumes
from decube.applications.workload_state import has_ended
from decube.kube.databases.instances import (
    INCOMPLETE,
    OUTDATED,
    PRIMARY,
    ROLE_LABEL,
    STAGE_ANNOTATION,
    is_instance,
    stage_of,
)
from decube.kube.databases.replicated import (
    is_replicated_database,
    is_stopped,
    last_status_of,
    spec_of,
)
from decube.kube.metadata import is_terminating, labels_of, name_of, uid_of

if TYPE_CHECKING:
    from decube.applications.databases.observed import ObservedDatabase
    from decube.client.kubernetes.resource import Object
    from decube.kube.databases.replicated import DatabaseSpec


def plan_database(observed: ObservedDatabase) -> DatabasePlan:
    """Return the next steps."""
    deployment, cluster = observed.deployment, observed.cluster
    if cluster and is_terminating(cluster):
        return report("Starting", "stopping its instances", *_release_claims(observed, cluster))
    if deployment is None or is_terminating(deployment) or not is_replicated_database(deployment):
        return DatabasePlan(None, _clean_up(observed))
    if (spec := spec_of(deployment)) is None:
        return report("Failed", "its settings are damaged", next_step="deploy it again")
    is_off = spec.is_single or is_stopped(deployment)
    if cluster:
        owners = {owner["uid"] for owner in cluster["metadata"].get("ownerReferences", ())}
        if is_off or uid_of(deployment) not in owners:
            return report("Starting", "stopping its instances", *delete([cluster]))
        return plan_running(observed, deployment, spec, cluster)
    return _wait_for_instances(observed) or _plan_without_cluster(observed, deployment, spec)


def _release_claims(observed: ObservedDatabase, cluster: Object) -> list[Step]:
    """Let the claims outlive a Cluster, and record which is the primary's. Labels can lag."""
    if FINALIZER not in (finalizers := cluster["metadata"].get("finalizers", ())):
        return []
    primary, steps = cluster.get("status", {}).get("currentPrimary"), []
    for claim in observed.claims:
        role = PRIMARY if name_of(claim) == primary else "replica"
        labels = {ROLE_LABEL: role, "role": role} if primary else {}
        # The operator still fails over, but no longer labels a claim that was released.
        if claim["metadata"].get("ownerReferences") or labels.items() - labels_of(claim).items():
            steps.append(Step("patch", claim, {"ownerReferences": None, "labels": labels}))
    others = [finalizer for finalizer in finalizers if finalizer != FINALIZER]
    return steps or [Step("patch", cluster, {"finalizers": others})]


def _clean_up(observed: ObservedDatabase) -> list[Step]:
    """Plan for a service that is gone, or is not replicated any more."""
    if observed.cluster:
        return delete([observed.cluster])
    status = (observed.deployment or {}).get("status", {})
    if stage_of(observed.primary) == OUTDATED and status.get("availableReplicas"):
        return _delete_instances(observed)
    return delete(own_jobs(observed))


def _wait_for_instances(observed: ObservedDatabase) -> DatabasePlan | None:
    """Wait for the pods of an earlier Cluster. A standby on a dead node cannot harm the files."""
    pods = [pod for pod in observed.pods if is_instance(pod) and not has_ended(pod)]
    if not pods:
        return None
    of_primary = observed.pods_with([observed.primary])
    stuck = [pod for pod in pods if observed.is_down(pod["spec"].get("nodeName", ""))]
    if any(pod in of_primary for pod in stuck):
        return _primary_is_down(observed)
    return report("Starting", "stopping its instances", *(Step("force", pod) for pod in stuck))


def _plan_without_cluster(
    observed: ObservedDatabase, deployment: Object, spec: DatabaseSpec
) -> DatabasePlan:
    primary, volume = observed.primary, observed.volumes.get(spec.volume)
    if is_stopped(deployment) and not spec.is_single:
        return report("Stopped", "stopped", *delete(own_jobs(observed)))
    if leaving := [
        claim for claim in (*observed.claims, volume) if claim and is_terminating(claim)
    ]:
        return report("Starting", f"waiting until the claim {name_of(leaving[0])} is deleted")
    for source, target in ((volume, primary), (primary, volume)):
        if target and (stage_of(source), stage_of(target)) == (OUTDATED, INCOMPLETE):
            return report("Copying", "finishing its conversion", _mark(target, None))
    if failure := _find_unclear_data(observed, deployment, spec):
        return failure
    if spec.is_single:
        return _plan_single(observed, deployment, spec)
    return _plan_replicated(observed, deployment, spec)


def _find_unclear_data(
    observed: ObservedDatabase, deployment: Object, spec: DatabaseSpec
) -> DatabasePlan | None:
    """Return a failure unless exactly one place has the current data, or the database is new."""
    primary, volume = observed.primary, observed.volumes.get(spec.volume)
    option = f"-n {deployment['metadata']['namespace']}"
    if observed.claims and primary is None:
        step = f"delete the claims of {observed.name}, and restore a backup"
        label = f"or label the one with the latest data as {ROLE_LABEL}={PRIMARY}"
        return report("Failed", "no claim is the primary's", next_step=f"{step}, {label}")
    current = [claim for claim in (volume, primary) if has_files(claim) and not stage_of(claim)]
    if primary and not stage_of(primary) and primary not in current:
        return report("Starting", f"waiting for the files of the claim {name_of(primary)}")
    if primary and len(current) > 1:
        detail, step = explain_two_databases(spec.volume, primary)
        return report("Failed", detail, next_step=step)
    if primary and not stage_of(primary) and name_of(primary) in observed.missing:
        # A start would delete the claims of the standbys, which may be the last copies.
        step = (
            f"restore a backup; or delete the claim {name_of(primary)}, and label that of a "
            f"standby as {ROLE_LABEL}={PRIMARY}"
        )
        return report("Unavailable", f"the files of {name_of(primary)} are gone", next_step=step)
    had_data = last_status_of(deployment).has_data or OUTDATED in map(stage_of, (volume, primary))
    if had_data and not current:
        step = (
            f"see `decube volumes list --deleted {option}`, or restore a backup; to start an empty "
            f"database, run `decube delete deployment {name_of(deployment)} {option}` and deploy"
        )
        return report("Failed", "the claims with its data are gone", next_step=step)
    return None


def _plan_replicated(
    observed: ObservedDatabase, deployment: Object, spec: DatabaseSpec
) -> DatabasePlan:
    primary, volume = observed.primary, observed.volumes.get(spec.volume)
    if volume and stage_of(volume) == INCOMPLETE:
        return report("Starting", "starting", *delete(own_jobs(observed)) or delete([volume]))
    if stage_of(primary) == OUTDATED:
        return report("Starting", "starting", *_delete_instances(observed))
    if primary is None:
        return report("Starting", "starting", Step("create", new_first_claim(deployment, spec)))
    if stage_of(primary) == INCOMPLETE:
        source = volume if has_files(volume) else None
        job = new_job(deployment, spec, "replicate" if source else "create", (primary, source))
        detail = f"copying the volume {spec.volume}" if source else "creating the database"
        commit = _mark(source, OUTDATED) if source else _mark(primary, None)
        return plan_job(observed, job, "Copying", detail) or report("Copying", detail, commit)
    if observed.is_down(observed.nodes_of_claims.get(name_of(primary), "")):
        return _primary_is_down(observed)
    # After a restore, the standbys are ahead of the primary. So they are always cloned anew.
    standbys = [claim for claim in observed.claims if claim is not primary]
    steps = delete((*own_jobs(observed), *standbys))
    cluster = new_cluster(deployment, spec, observed.namespace_uid, is_initialized=False)
    return report("Starting", "starting its instances", *steps or [Step("start", cluster)])


def _plan_single(
    observed: ObservedDatabase, deployment: Object, spec: DatabaseSpec
) -> DatabasePlan:
    primary, volume = observed.primary, observed.volumes.get(spec.volume)
    detail = f"copying its data to the volume {spec.volume}"
    if stage_of(primary) == INCOMPLETE:
        return report("Starting", "ending its conversion", *_delete_instances(observed))
    if primary is None or stage_of(primary) == OUTDATED:
        return report("Single", f"its data are in the volume {spec.volume}")
    if observed.is_down(observed.nodes_of_claims.get(name_of(primary), "")):
        return _primary_is_down(observed)
    if stage_of(volume) == OUTDATED:
        # The deployment creates it again, so that it can be on the node of the primary.
        steps = delete(own_jobs(observed)) or delete(replaced_volumes(observed, deployment, spec))
        return report("Starting", detail, *steps)
    if stage_of(volume) != INCOMPLETE:
        steps = [_mark(volume, INCOMPLETE)] if volume else []
        return _find_distant_volume(observed, primary) or report("Starting", detail, *steps)
    job = new_job(deployment, spec, "unreplicate", (primary, volume))
    commit = _mark(primary, OUTDATED)
    return plan_job(observed, job, "Copying", detail) or report("Copying", detail, commit)


def _find_distant_volume(observed: ObservedDatabase, primary: Object) -> DatabasePlan | None:
    """Return a failure if the single server would need the volumes of two nodes."""
    node = observed.nodes_of_claims.get(name_of(primary))
    namespace = primary["metadata"]["namespace"]
    for name in observed.volumes:
        if node and (other := observed.nodes_of_claims.get(name) or node) != node:
            step = f"run `decube volumes move {name} --to {node} -n {namespace}`, and deploy again"
            detail = f"its data are on {node}, but the volume {name} is on {other}"
            return report("Failed", detail, next_step=step)
    return None


def _delete_instances(observed: ObservedDatabase) -> list[Step]:
    """Delete the primary's claim last, since its mark stands for all."""
    standbys = [claim for claim in observed.claims if claim is not observed.primary]
    jobs = own_jobs(observed)
    return delete((*jobs, *standbys)) if jobs or standbys else delete(observed.claims)


def _primary_is_down(observed: ObservedDatabase) -> DatabasePlan:
    claim = name_of(observed.primary or {"metadata": {"name": observed.name}})
    detail = f"its latest data are on {observed.nodes_of_claims.get(claim)}, which is not ready"
    step = f"start that machine; if it is gone, delete the claim {claim}"
    return report("Unavailable", detail, next_step=step)


def _mark(claim: Object, stage: str | None) -> Step:
    return Step("patch", claim, {"annotations": {STAGE_ANNOTATION: stage}})
