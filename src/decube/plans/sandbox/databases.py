"""Fails over replicated databases as their operator would. It starts no new instances."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.kube import kinds
from decube.kube.databases.instances import INSTANCES, PRIMARY, ROLE_LABEL, database_of, is_primary
from decube.kube.databases.replicated import DATABASE_LABEL
from decube.kube.errors import StatusError
from decube.kube.metadata import is_terminating, key_of, labels_of, namespace_of, with_metadata
from decube.kube.pods import is_ready
from decube.plans.sandbox.tracking import POD_PREFIX
from decube.registry.options import WriteOptions

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.kube.api import Pod
    from decube.plans.sandbox.control_plane import ControlPlane

_INTERVAL_S: Final = 10.0


async def fail_over_databases(plane: ControlPlane) -> None:
    """Run until cancelled, or return at once if there are none."""
    rows = plane.store.rows_under(POD_PREFIX)
    keys = [kinds.PODS.parse_key(row.key) for row in rows if DATABASE_LABEL.encode() in row.value]
    while keys:
        await asyncio.sleep(_INTERVAL_S)
        databases = defaultdict(list)
        for pod in filter(None, (plane.get(kinds.PODS, *key) for key in keys)):
            if database_of(pod) and ROLE_LABEL in labels_of(pod):
                databases[namespace_of(pod), database_of(pod)].append(pod)
        for pods in databases.values():
            if successor := _choose_successor(plane, pods):
                for pod in pods:
                    change = partial(_with_role, PRIMARY if pod is successor else "replica")
                    with suppress(StatusError):
                        await plane.registry.update(kinds.PODS, key_of(pod), change, WriteOptions())


def _choose_successor(plane: ControlPlane, pods: Sequence[Pod]) -> Pod | None:
    """Return a standby if the primary is down or cordoned, and all standbys are there to vote."""

    def is_up(pod: Pod) -> bool:
        is_lost = pod["spec"].get("nodeName") in plane.lost_nodes
        return is_ready(pod) and not is_terminating(pod) and not is_lost

    def may_lead(pod: Pod) -> bool:
        node = plane.get(kinds.NODES, "", pod["spec"].get("nodeName", "")) or {}
        return is_up(pod) and not node.get("spec", {}).get("unschedulable")

    standbys = [pod for pod in pods if is_up(pod) and not is_primary(pod)]
    if len(standbys) < INSTANCES - 1 or any(map(may_lead, filter(is_primary, pods))):
        return None
    return next(filter(may_lead, standbys), None)


def _with_role(role: str, pod: Pod) -> Pod:
    return with_metadata(pod, {"labels": labels_of(pod) | {ROLE_LABEL: role, "role": role}})
