"""Decides what a drain does with each pod, like the filters of `kubectl drain`. Pure.

It differs from kubectl in two ways. A finished pod stays, because it uses nothing and has the logs
of its run. And the pods of Jobs can be left to finish, because an eviction loses their work.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal, NamedTuple

import msgspec

from decube.kit.text import join_abbreviated
from decube.kube.metadata import annotations_of, controller_of, is_terminating, key_of, uid_of
from decube.kube.pods import MIRROR_ANNOTATION, has_no_containers, is_terminal

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from decube.kube.api import Pod

Action = Literal["evict", "wait", "skip", "block"]
Reason = Literal[
    "NoContainers",
    "Static",
    "Finished",
    "DaemonSet",
    "Terminating",
    "Job",
    "NoController",
    "EmptyDir",
]
_OPTIONS: Final[Mapping[Reason, str]] = {
    "DaemonSet": "--ignore-daemonsets",
    "NoController": "--force",
    "EmptyDir": "--delete-emptydir-data",
}
_NAMES_MAX: Final = 5


class DrainRules(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What a drain may do. The first three fields are the options of `kubectl drain`."""

    ignore_daemonsets: bool = False
    delete_emptydir_data: bool = False
    force: bool = False
    wait_for_jobs: bool = False
    accepted_uids: frozenset[str] = frozenset()
    """Pods that need neither `force` nor `delete_emptydir_data`, since the user has seen them."""


EVICT_ALL: Final = DrainRules(ignore_daemonsets=True, delete_emptydir_data=True, force=True)
"""The rules under which no pod blocks a drain."""


class Decision(NamedTuple):
    """What a drain does with a pod, and why. An ordinary eviction has no reason."""

    action: Action
    reasons: tuple[Reason, ...] = ()


def decide(pod: Pod, rules: DrainRules) -> Decision:  # noqa: PLR0911 - one for each rule
    """Return what a drain does with a pod of its node."""
    controller = controller_of(pod)
    kind = controller["kind"] if controller else ""
    if has_no_containers(pod):
        return Decision("skip", ("NoContainers",))
    if MIRROR_ANNOTATION in annotations_of(pod):
        return Decision("skip", ("Static",))
    if is_terminal(pod):
        return Decision("skip", ("Finished",))
    if kind == "DaemonSet":
        return Decision("skip" if rules.ignore_daemonsets else "block", ("DaemonSet",))
    if is_terminating(pod):
        return Decision("wait", ("Terminating",))
    if kind == "Job" and rules.wait_for_jobs:
        return Decision("wait", ("Job",))
    losses = _unaccepted_losses(pod, rules)
    return Decision("block" if losses else "evict", losses)


def describe_missing_options(pods: Iterable[Pod], rules: DrainRules) -> str:
    """Return the options that pods need, such as "--force for shop/web", or "" if none blocks."""
    blocked: dict[str, list[str]] = {}
    for pod in pods:
        decision = decide(pod, rules)
        if decision.action == "block":
            for reason in decision.reasons:
                blocked.setdefault(_OPTIONS[reason], []).append("/".join(key_of(pod)))
    return " and ".join(
        f"{option} for {join_abbreviated(names, _NAMES_MAX)}" for option, names in blocked.items()
    )


def _unaccepted_losses(pod: Pod, rules: DrainRules) -> tuple[Reason, ...]:
    if uid_of(pod) in rules.accepted_uids:
        return ()
    losses: list[Reason] = []
    if controller_of(pod) is None and not rules.force:
        losses.append("NoController")
    has_data = any("emptyDir" in volume for volume in pod["spec"].get("volumes") or ())
    if has_data and not rules.delete_emptydir_data:
        losses.append("EmptyDir")
    return tuple(losses)
