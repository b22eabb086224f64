"""What the rebalancer and the prefetcher share: pauses between attempts, and their last failure."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.applications.placement.replicas import since_key
from decube.kube.kinds import REPLICA_SETS
from decube.kube.metadata import annotations_of, key_of
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from collections.abc import Container
    from datetime import datetime

    from decube.applications.placement.replicas import Replicas
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.backoff import BackoffPolicy
    from decube.kit.clock import Clock

_MESSAGE_LENGTH_MAX: Final = 500


class Attempts:
    """Doubles the pause after each attempt for a ReplicaSet's uid and a node, or ""."""

    def __init__(self, policy: BackoffPolicy, clock: Clock) -> None:
        self._policy, self._clock = policy, clock
        self._last: dict[tuple[str, str], tuple[int, float]] = {}
        """The number of attempts, and the time of the next."""

    def is_due(self, uid: str, node: str = "") -> bool:
        """Return whether the pause after the last attempt is over."""
        last = self._last.get((uid, node))
        return last is None or self._clock.monotonic_s() >= last[1]

    def count(self, uid: str, node: str = "") -> None:
        """Start the pause after an attempt."""
        count, _ = self._last.get((uid, node), (0, 0.0))
        self._last[uid, node] = count + 1, self._clock.monotonic_s() + self._policy.ceiling_s(count)

    def reset(self, uid: str, node: str = "") -> None:
        """Allow the next attempt at once."""
        self._last.pop((uid, node), None)

    def keep_only(self, uids: Container[str]) -> None:
        """Forget the other ReplicaSets."""
        self._last = {key: last for key, last in self._last.items() if key[0] in uids}


async def report_failure(
    api: KubernetesClient, replicas: Replicas, annotation: str, message: str, now: datetime
) -> None:
    """Record a failure where the verdict and the problems find it, or remove it with ""."""
    message = message[:_MESSAGE_LENGTH_MAX]
    if message != replicas.failure(annotation):
        key = since_key(annotation)
        since = annotations_of(replicas.replica_set).get(key) or rfc3339(now)
        annotations = (
            {annotation: message, key: since} if message else {annotation: None, key: None}
        )
        patch = {"metadata": {"annotations": annotations}}
        await api.patch(REPLICA_SETS, *key_of(replicas.replica_set), patch)
