"""Describes as long operations the revisions for which the leader has none.

These are those of clients of 0.7.0, those from a backup, and those that have outlived their row.
"""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime
from typing import TYPE_CHECKING, Final

from decube.access.users import NAME_LENGTH_MAX
from decube.applications.revisions import LABELS, decode_revision
from decube.kit.errors import Corrupt
from decube.kube.kinds import CONFIG_MAPS, NAMESPACES
from decube.kube.metadata import name_of, uid_of
from decube.model.operations import OperationPhase, OperationStatus

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from decube.applications.object_lister import ObjectLister
    from decube.applications.revisions import Revision, State
    from decube.kube.api import ConfigMap

_NOTE_LENGTH_MAX: Final = 500
_RESULTS: Final[Mapping[State, tuple[OperationPhase, tuple[str, ...]]]] = {
    "deploying": ("Running", ()),
    "deployed": ("Succeeded", ()),
    "failed": ("Failed", ("its command has reported the cause",)),
    "interrupted": ("Failed", ("its command was interrupted: deploy again, or roll back",)),
}


async def find_deployments(
    listers: ObjectLister, namespace: str, known: Collection[tuple[str, str]]
) -> list[OperationStatus]:
    """Return those of a namespace, or of all. `known` has the namespaces and ids of the rows."""
    uids = {name_of(found): uid_of(found) for found in await listers.list_objects(NAMESPACES)}
    deployments = []
    for config_map in await listers.list_with_labels(CONFIG_MAPS, namespace, LABELS):
        with suppress(Corrupt):  # Users write these, and one must not break the list of all.
            revision = decode_revision(config_map)
            if (revision.namespace, revision.operation) not in known:
                deployments.append(_status_of(config_map, revision, uids))
    return deployments


def _status_of(
    config_map: ConfigMap, revision: Revision, namespace_uids: Mapping[str, str]
) -> OperationStatus:
    phase, errors = _RESULTS[revision.state]
    return OperationStatus(
        kind="deployment",
        id=name_of(config_map),
        namespace=revision.namespace,
        namespace_uid=namespace_uids.get(revision.namespace, ""),
        subject=revision.application,
        user=revision.user[:NAME_LENGTH_MAX],
        phase=phase,
        errors=errors,
        notes=(revision.note[:_NOTE_LENGTH_MAX],) if revision.note else (),
        created_at=datetime.fromisoformat(config_map["metadata"]["creationTimestamp"]),
        finished_at=None if phase == "Running" else revision.updated,
        on_failover="its command runs it, so it ends with that command, and nobody resumes it",
        cancel_obstacle="its command runs it, and only Ctrl-C there ends it",
        command=f"decube apps status {revision.application} -n {revision.namespace}",
    )
