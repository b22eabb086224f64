"""The problems of a managed etcd cluster: its quorum, members, repairs and backups."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from decube.etcd_clusters.types import REJOIN_REASON, REMOVED_REASON, RESTORE_REASON
from decube.model.problems import FULL_STORE_STEP, Problem

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.etcd_clusters.types import KnownCluster

_DETAILS: Final = "`decube cluster status` shows all members"


def find_cluster_problems(cluster: KnownCluster) -> Iterator[Problem]:
    """Yield the problems of a cluster, which is named after its machines."""
    status = cluster.status
    machines = status.machines if status else ()
    name = ", ".join(machine.name for machine in machines) or cluster.manager or "local"
    problem = partial(Problem, kind="EtcdCluster", resource="clusters", name=name)
    error, warning = partial(problem, severity="error"), partial(problem, severity="warning")
    if status is None:
        step = "start the manager of the cluster, or check the way to it"
        yield error(reason="Unreachable", message=cluster.problem, next_step=step)
        return
    if status.reason in (RESTORE_REASON, REJOIN_REASON):
        yield error(reason="Restoring", message=status.reason, next_step=_DETAILS)
    elif not status.healthy:
        step = f"start the other servers; {_DETAILS}, and `decube manual cluster` what else to do"
        yield error(
            reason="Unhealthy",
            message=f"the store accepts no writes: {status.reason}",
            next_step=FULL_STORE_STEP if any(machine.alarms for machine in machines) else step,
        )
    risk = ", and no other may fail" if status.healthy and not status.tolerates else ""
    # A retired machine gossips until it is uninstalled.
    machines = tuple(machine for machine in machines if machine.reason != REMOVED_REASON)
    for machine in machines:
        if not machine.healthy and machine.role != "spare" and machine.reason != status.reason:
            yield warning(
                reason="MemberDown",
                cause=f"Server {machine.name}",
                message=f"the member {machine.name} is down{risk}: {machine.reason}",
                next_step=f"run `decube doctor` on {machine.name}",
            )
        elif machine.healthy and machine.reason:
            yield warning(
                reason="ManagerDown",
                cause=f"Server {machine.name}",
                message=f"{machine.name}: {machine.reason}",
                next_step=f"start DeCube on {machine.name}, or run `decube doctor` there",
            )
    if status.waits_for:
        message = f"the cluster waits: {status.waits_for}"
        words = status.waits_for.split()
        down = (
            f"Server {machine.name}"
            for machine in machines
            if not machine.healthy and machine.name in words
        )
        yield warning(reason="Waiting", cause=next(down, ""), message=message, next_step=_DETAILS)
    if status.paused:
        message = f"automatic repairs are paused: {status.paused}"
        yield warning(reason="Paused", message=message, next_step="run `decube cluster resume`")
    if status.backup_problem:
        message = f"backups fail: {status.backup_problem}"
        step = "check the location of the backups, and the manager's permissions there"
        yield warning(reason="BackupFailed", message=message, next_step=step)
