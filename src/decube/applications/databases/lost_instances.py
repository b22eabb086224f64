"""Plans what the operator leaves undone when the machine of an instance fails. Pure.

It takes a primary for alive while that responds, although no Service leads to it. It waits forever
for a standby, and creates no pod at all while one is being deleted or cannot be scheduled.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.applications.databases.observed import Step, delete, has_files, usable_nodes
from decube.applications.workload_state import has_ended
from decube.kube.databases.instances import INSTANCE_LABEL, INSTANCES, is_server
from decube.kube.lost_nodes.verdict import is_lost
from decube.kube.metadata import is_terminating, labels_of, name_of

if TYPE_CHECKING:
    from decube.applications.databases.observed import ObservedDatabase
    from decube.client.kubernetes.resource import Object

REPLACEMENT_DELAY_S: Final = 300
"""A machine that reboots should keep its instance, since a new one copies the whole database."""
SILENT_AGENT_DELAY_S: Final = 60
"""Slowness is not death. But no new client reaches a primary on an unready node, so it is short."""


def plan_lost_instances(observed: ObservedDatabase, deployment: Object) -> list[Step]:
    """Return the next steps for a database that has its Cluster."""
    return (
        _evict_silent_instance(observed)
        or _release_deleted_claim(observed)
        or _replace_standby(observed, deployment)
        or _unblock_operator(observed, deployment)
    )


def has_room(observed: ObservedDatabase, deployment: Object, instance: str) -> bool:
    """Return whether a machine could take a successor of an instance now."""
    others = (name_of(claim) for claim in observed.claims if name_of(claim) != instance)
    taken = {observed.nodes_of_claims.get(name) for name in others}
    return bool(usable_nodes(deployment, observed.nodes.values()) - taken)


def _evict_silent_instance(observed: ObservedDatabase) -> list[Step]:
    """Delete the pod of a silent node while the other two instances work, and so can vote.

    The operator then stops asking it, and the other nodes reset their connections to it. That
    frees a primary's clients, and ends its replication if only the agent is down. A standby may
    have been the primary a moment ago.
    """
    if sum(map(observed.is_serving, observed.pods)) < INSTANCES - 1:
        return []
    pods = (pod for pod in observed.pods if is_server(pod))
    return delete(pod for pod in pods if _is_silent(observed, pod["spec"].get("nodeName", "")))


def _is_silent(observed: ObservedDatabase, node: str) -> bool:
    is_overdue = observed.unreachable_s.get(node, 0) >= SILENT_AGENT_DELAY_S
    return is_overdue or (node in observed.nodes and is_lost(observed.nodes[node]))


def _release_deleted_claim(observed: ObservedDatabase) -> list[Step]:
    """Delete what keeps a standby's deleted claim. The operator would wait for a dead agent."""
    for claim in filter(is_terminating, observed.claims):
        name, pods = name_of(claim), observed.pods_with([claim])
        if observed.serving_primary not in ("", name):
            is_down = observed.is_down(observed.nodes_of_claims.get(name, ""))
            ends = [Step("force", pod) for pod in pods] if is_down else delete(pods)
            return delete(_jobs_of(observed, name)) + ends
    # A pod without a node does not keep its claim, and could never start.
    claims = set(map(name_of, observed.claims))
    unscheduled = (pod for pod in observed.pods if not pod["spec"].get("nodeName"))
    return delete(pod for pod in unscheduled if is_server(pod) and name_of(pod) not in claims)


def _replace_standby(observed: ObservedDatabase, deployment: Object) -> list[Step]:
    """Delete a lost standby while the primary and another one have all data, for a new clone."""
    is_losing_one = any(map(is_terminating, observed.claims))
    if is_losing_one or not (observed.serving_primary and observed.streaming):
        return []
    for claim in observed.claims:
        name = name_of(claim)
        if not (node := observed.nodes_of_claims.get(name)) or name not in observed.absent_s:
            continue
        has_job = _jobs_of(observed, name) and not all(map(has_ended, observed.pods_with([claim])))
        is_cloning = has_job and not observed.is_down(node)
        is_overdue = observed.absent_s[name] >= REPLACEMENT_DELAY_S and not is_cloning
        if (is_overdue or node not in observed.nodes) and has_room(observed, deployment, name):
            return _discard(observed, claim)
    return []


def _unblock_operator(observed: ObservedDatabase, deployment: Object) -> list[Step]:
    """Get a pod for an instance on a working machine, although another one cannot run.

    Otherwise a reboot would stop all commits for as long as that other machine is down.
    """
    usable, primary = usable_nodes(deployment, observed.nodes.values()), observed.serving_primary
    waiting = [
        name_of(claim)
        for claim in observed.claims
        if observed.nodes_of_claims.get(name_of(claim)) in usable and not is_terminating(claim)
        if not observed.pods_with([claim]) and not _jobs_of(observed, name_of(claim))
    ]
    if not (waiting and primary):
        return []
    for claim in (claim for claim in observed.claims if name_of(claim) != primary):
        name, pods = name_of(claim), observed.pods_with([claim])
        if not has_files(claim) and not has_room(observed, deployment, name):
            return _discard(observed, claim)  # The operator asks for a successor again later.
        is_down = observed.is_down(observed.nodes_of_claims.get(name, ""))
        if not (is_down and any(map(_blocks_operator, pods))):
            continue
        # The operator creates the primary's pod first, and the others in the order of their names.
        if (primary in waiting or min(waiting) < name) and not _jobs_of(observed, name):
            return [Step("force", pod) for pod in pods]
        # Only a primary that responds measures an absence. It has all commits.
        if observed.absent_s.get(name, 0) >= REPLACEMENT_DELAY_S:
            return _discard(observed, claim)
    return []


def _discard(observed: ObservedDatabase, claim: Object) -> list[Step]:
    """Delete the Job of a clone first, since nothing would once the claim is gone."""
    return delete((*_jobs_of(observed, name_of(claim)), claim))


def _blocks_operator(pod: Object) -> bool:
    return is_terminating(pod) or pod["status"].get("phase") != "Running"


def _jobs_of(observed: ObservedDatabase, instance: str) -> list[Object]:
    return [job for job in observed.jobs if labels_of(job).get(INSTANCE_LABEL) == instance]
