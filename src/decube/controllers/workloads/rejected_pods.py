"""Delays the replacement of pods that their nodes have rejected. Upstream replaces them at once.

A node rejects a pod within milliseconds, and usually rejects its successor for the same reason.
The delay is computed from the failed pods, so it outlasts a failover, and deleting them ends it.
"""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.controllers.workloads.pod_summaries import PodSummary

_ATTEMPTS_KEPT: Final = 7
"""The delay doubles from 1 s with each of them, up to 64 s."""
_SAME_NAME_DELAY_S: Final = 10.0


class RejectionBackoff(NamedTuple):
    """How long no pod is created, and the rejected pods that the delay no longer needs."""

    remaining_s: float = 0.0
    surplus: Sequence[PodSummary] = ()


def rejection_backoff(pods: Sequence[PodSummary], now: datetime) -> RejectionBackoff:
    """Return the backoff for the rejections since the last pod that a node has started."""
    if not (rejected := [pod for pod in pods if pod.is_rejected and not pod.is_terminating]):
        return RejectionBackoff()
    started = max((pod.creation_timestamp for pod in pods if pod.phase == "Running"), default="")
    rejected = [pod for pod in rejected if pod.creation_timestamp >= started]
    # The pods of one second count as one attempt, however many replicas there are.
    attempts = sorted({pod.creation_timestamp for pod in rejected})[-_ATTEMPTS_KEPT:]
    if not attempts:
        return RejectionBackoff()
    remaining_s = _remaining_s(attempts[-1], 2.0 ** (len(attempts) - 1), now)
    surplus = [pod for pod in rejected if pod.creation_timestamp < attempts[0]]
    return RejectionBackoff(remaining_s, surplus)


def seconds_until_replacement(pod: PodSummary, now: datetime) -> float:
    """Return how long a finished pod stays if its successor needs its name, as in a StatefulSet."""
    return _remaining_s(pod.creation_timestamp, _SAME_NAME_DELAY_S, now) if pod.is_rejected else 0.0


def _remaining_s(since: str, delay_s: float, now: datetime) -> float:
    elapsed_s = (now - datetime.fromisoformat(since)).total_seconds()
    return max(0.0, delay_s - elapsed_s)
