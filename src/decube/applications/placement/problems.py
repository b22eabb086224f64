"""Reports the services whose replicas or images have not spread for a long time. It is pure."""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final

from decube.applications.names import APPLICATION_LABEL, SERVICE_LABEL
from decube.applications.placement.replicas import PREFETCH_FAILURE, REBALANCE_FAILURE, since_key
from decube.kube.metadata import annotations_of, labels_of, name_of, namespace_of
from decube.kube.namespaces import is_scratch_namespace
from decube.model.problems import Problem
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.kube.api import ReplicaSet

type Errors = dict[str, tuple[datetime, str]]
"""By the namespace in which each of the leader's steps fails: since when, and the last reason."""

LASTING: Final = timedelta(minutes=10)
"""By then, an attempt has been repeated twice."""
_FAILURES: Final = {
    PREFETCH_FAILURE: ("PrefetchFailed", "cannot prepare the image of {} on another machine"),
    REBALANCE_FAILURE: ("RebalanceFailed", "cannot spread the replicas of {} over the machines"),
}
_STEP: Final = "remove the cause; `decube apps status {} -n {}` shows what a lost machine would do"


def find_placement_problems(
    replica_sets: Iterable[ReplicaSet], errors: Errors, now: datetime
) -> list[Problem]:
    """Return one problem for each application and reason."""
    found: dict[tuple[str, str, str], Problem] = {}
    for replica_set in replica_sets:
        namespace, name = namespace_of(replica_set), labels_of(replica_set)[APPLICATION_LABEL]
        if not replica_set["spec"].get("replicas") or is_scratch_namespace(namespace):
            continue
        for reason, since, message in _failures_of(replica_set, errors):
            if now - since >= LASTING and (namespace, name, reason) not in found:
                found[namespace, name, reason] = Problem(
                    kind="Application",
                    resource="applications",
                    namespace=namespace,
                    name=name,
                    severity="warning",
                    reason=reason,
                    message=message,
                    next_step=_STEP.format(name, namespace),
                    since=rfc3339(since),
                )
    return list(found.values())


def _failures_of(replica_set: ReplicaSet, errors: Errors) -> Iterator[tuple[str, datetime, str]]:
    annotations = annotations_of(replica_set)
    service = labels_of(replica_set).get(SERVICE_LABEL, name_of(replica_set))
    for key, (reason, text) in _FAILURES.items():
        if key in annotations and (since := _parse_time(annotations.get(since_key(key), ""))):
            yield reason, since, f"{text.format(service)}: {annotations[key]}"
    if error := errors.get(namespace_of(replica_set)):
        yield "PlacementFailed", error[0], f"cannot be prepared for a lost machine: {error[1]}"


def _parse_time(text: str) -> datetime | None:
    """Teams can write annotations, and one must not break the list of all problems."""
    try:
        time = datetime.fromisoformat(text)
    except ValueError:
        return None
    return time if time.tzinfo else None
