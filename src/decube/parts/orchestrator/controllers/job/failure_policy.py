"""What the failure of a pod means for its Job: by the Job's policy, and for the next try.

After each failure without a success in between, the next pod waits twice as long.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.parts.orchestrator.model import conditions

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.parts.orchestrator.model.metadata import Object

_FIRST_WAIT_S: Final = 10.0
_WAIT_S_MAX: Final = 600.0
_DOUBLED_MAX: Final = 10


class Verdict(NamedTuple):
    """What the policy says: whether the failure counts, and what else fails with the pod."""

    counts: bool = True
    fails_index: bool = False
    job_message: str = ""


def judge(policy: dict[str, Any] | None, pod: Object) -> Verdict:
    """Return what the first rule that matches a failed pod says."""
    for number, rule in enumerate((policy or {}).get("rules", ())):
        fault = _match(rule, pod)
        if fault:
            action = rule["action"]
            if action == "FailJob":
                text = f"{fault} matching {action} rule at index {number}"
                return Verdict(job_message=text)
            return Verdict(action != "Ignore", action == "FailIndex")
    return Verdict()


def _match(rule: dict[str, Any], pod: Object) -> str:
    """Return what about a pod matches a rule, "" if nothing does."""
    place = f"{pod['metadata']['namespace']}/{pod['metadata']['name']}"
    status = pod.get("status", {})
    if (wanted := rule.get("onExitCodes")) is not None:
        for one in _containers(status):
            code = one.get("state", {}).get("terminated", {}).get("exitCode", 0)
            named = wanted.get("containerName") in (None, one["name"])
            if code and named and (code in wanted["values"]) == (wanted["operator"] == "In"):
                return f"Container {one['name']} for pod {place} failed with exit code {code}"
        return ""
    patterns = {(one["type"], one["status"]) for one in rule.get("onPodConditions", ())}
    for one in status.get("conditions", ()):
        if (one["type"], one["status"]) in patterns:
            return f"Pod {place} has condition {one['type']}"
    return ""


def _containers(status: dict[str, Any]) -> Iterator[dict[str, Any]]:
    yield from status.get("containerStatuses", ())
    yield from status.get("initContainerStatuses", ())


def ended_at(pod: Object) -> datetime:
    """Return when a pod ended, as exactly as its status says it."""
    status, metadata = pod.get("status", {}), pod["metadata"]
    ends = [
        one.get("state", {}).get("terminated", {}).get("finishedAt")
        for one in status.get("containerStatuses", ())
    ]
    if ends and all(ends):
        return max(map(datetime.fromisoformat, ends))
    ready = conditions.find_condition(status.get("conditions"), "Ready")
    if ready.get("status") == "False" and ready.get("lastTransitionTime"):
        return datetime.fromisoformat(ready["lastTransitionTime"])
    if metadata.get("deletionTimestamp"):
        grace = timedelta(seconds=metadata.get("deletionGracePeriodSeconds", 0))
        return datetime.fromisoformat(metadata["deletionTimestamp"]) - grace
    return datetime.fromisoformat(metadata["creationTimestamp"])


def wait_s(succeeded: Iterable[Object], failed: Iterable[Object], now: datetime) -> float:
    """Return how long the next pod has to wait."""
    last_success = max(map(ended_at, succeeded), default=None)
    failures = [
        moment for moment in map(ended_at, failed) if last_success is None or moment > last_success
    ]
    return wait_after_s(len(failures), max(failures, default=now), now)


def wait_after_s(failures: int, last: datetime, now: datetime) -> float:
    """Return the rest of the time to wait after a number of failures."""
    if not failures:
        return 0.0
    whole: float = min(_FIRST_WAIT_S * 2 ** min(failures - 1, _DOUBLED_MAX), _WAIT_S_MAX)
    return max(0.0, whole - (now - last).total_seconds())
