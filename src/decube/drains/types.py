"""The request of a drain, its preview, its progress, and the operation that stores them."""

from __future__ import annotations

from datetime import datetime
from typing import Annotated, Final, Literal

import msgspec
from msgspec.structs import replace

from decube.backups.types import Move
from decube.kit.errors import Conflict, DecubeError, Denied, Invalid, NotFound, Unavailable
from decube.kit.text import join_abbreviated
from decube.kube.drain.selection import Action, DrainRules, Reason
from decube.operations.types import Operation
lazy from decube.model.operations import OperationStatus

DRAINS_PATH: Final = "/decube/v1/drains"
OLD_SERVER: Final = "OldServer"
"""The reason of a `Conflict` while a server runs that would not continue a drain as the leader."""
TIMEOUT_S_DEFAULT: Final = 600.0
TIMEOUT_S_MAX: Final = 7 * 86400.0
PODS_MAX: Final = 2000
"""The progress of all pods is in one row."""

PodState = Literal["Pending", "Blocked", "Failed", "Running", "Terminating", "Gone", "Finished"]
"""A `Running` pod is one of a Job, for which the drain waits. A `Finished` one stays."""
_DESCRIBED_PODS_MAX: Final = 3
_ERRORS: Final = {kind.code: kind for kind in (Conflict, Denied, Invalid, NotFound, Unavailable)}


class DrainRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """How to drain a node."""

    rules: DrainRules = DrainRules()
    move_volumes: bool = False
    """Whether the local volumes of the evicted pods move to other nodes first."""
    grace_period_s: Annotated[int, msgspec.Meta(ge=0)] | None = None
    """The time that pods get to terminate, if not their own."""
    timeout_s: Annotated[float, msgspec.Meta(gt=0, le=TIMEOUT_S_MAX)] = TIMEOUT_S_DEFAULT
    """The time for all evictions. The moves of volumes do not count."""
    cordon: bool = True
    """False if the caller has cordoned the node, and will uncordon it."""


class PodDecision(msgspec.Struct, frozen=True, kw_only=True):
    """What a drain would do with a pod, and why."""

    namespace: str
    name: str
    uid: str
    action: Action
    reasons: tuple[Reason, ...]


class DrainPreview(msgspec.Struct, frozen=True, kw_only=True):
    """What a drain would do now."""

    pods: tuple[PodDecision, ...]
    missing_options: str = ""
    """What the pods that block it need, such as "--force for shop/web"."""
    local_claims: tuple[str, ...] = ()
    """The claims, as NAMESPACE/NAME, that tie evicted pods to the node unless they move."""
    unchecked_claims: tuple[str, ...] = ()
    """The claims that may do so, if the user cannot list volumes."""
    moves: tuple[Move, ...] = ()

    def require_unblocked(self) -> None:
        """Raise `Invalid` if a pod blocks the drain."""
        if self.missing_options:
            raise Invalid(
                f"the node was not changed: it needs {self.missing_options}",
                hint="`decube drain --help` says what these options do",
            )


class PodProgress(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A pod that has to leave the node. `message` says why it is `Blocked` or `Failed`."""

    namespace: str
    name: str
    uid: str
    state: PodState
    message: str = ""

    @property
    def label(self) -> str:
        """Its namespace and name."""
        return f"{self.namespace}/{self.name}"

    def describe(self) -> str:
        """Say why it is still on the node."""
        if self.state == "Running":
            return f"pod {self.label} of a Job still runs"
        if self.state == "Terminating":
            return f"pod {self.label} is stopping"
        verb = "cannot be evicted" if self.state == "Failed" else "must wait"
        return f"pod {self.label} {verb}: {self.message}"


class Switchover(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A replicated volume of the node, and its claim as NAMESPACE/NAME."""

    claim: str
    volume: str
    state: Literal["Waiting", "Switched", "Stays"] = "Waiting"
    message: str = ""

    def describe(self) -> str:
        """Say what has become of it."""
        results = {
            "Waiting": "has not switched to its copy",
            "Switched": "switched to its copy, without a loss",
            "Stays": "stays",
        }
        return ": ".join(filter(None, (f"volume {self.claim} {results[self.state]}", self.message)))


class DrainProgress(msgspec.Struct, frozen=True, kw_only=True):
    """How far a drain is."""

    is_cordoned: bool = False
    moves: tuple[Move, ...] = ()
    """Those that have not begun are dry runs."""
    selected_at: datetime | None = None
    """When the moves had ended and `pods` was filled. The timeout counts from here."""
    pods: tuple[PodProgress, ...] = ()
    switchovers: tuple[Switchover, ...] = ()

    def pods_in(self, *states: PodState) -> list[PodProgress]:
        """Return the pods that have one of these states, in the order of the states."""
        return [pod for state in states for pod in self.pods if pod.state == state]

    def describe_pods(self, *states: PodState) -> str:
        """Say why the first pods with these states are still on the node."""
        reasons = [pod.describe() for pod in self.pods_in(*states)]
        return join_abbreviated(reasons, _DESCRIBED_PODS_MAX, "; ")

    def describe_remaining_pods(self) -> str:
        """Say what the drain waits for, beginning with what needs attention."""
        volumes = [volume.describe() for volume in self.switchovers if volume.state == "Waiting"]
        pods = self.describe_pods("Failed", "Blocked", "Running", "Terminating")
        return pods or join_abbreviated(volumes, _DESCRIBED_PODS_MAX, "; ")


class Drain(Operation, frozen=True, kw_only=True, tag=True):
    """The drain of a node. The leader runs it as `user`, with `groups` and `extra`."""

    node: str
    request: DrainRequest
    groups: tuple[str, ...] = ()
    extra: tuple[tuple[str, tuple[str, ...]], ...] = ()
    progress: DrainProgress = DrainProgress()
    error_code: str = ""
    """The kind of the error that has ended it, such as `unavailable` after its timeout."""

    @property
    def subject(self) -> str:
        """Its node."""
        return self.node

    def status(self) -> OperationStatus:
        """Return what users see of all operations. Each part of that follows from `progress`."""
        progress, step, stall = self.progress, "", ""
        move = next((move for move in progress.moves if move.is_active), None)
        if self.is_active and progress.selected_at:
            step, stall = "evicting pods", progress.describe_pods("Failed", "Blocked", "Running")
        elif self.is_active and move:
            step, stall = f"moving {describe_move(move)}", move.stall
        done, total = len(progress.pods_in("Gone", "Finished")), len(progress.pods)
        return replace(
            super().status(), step=step, stall=stall, done=done, total=total, unit="pods"
        )

    def ended_with(self, error: DecubeError | None) -> Drain:
        """Return the record after the steps have returned, or have raised an error."""
        if error is None:
            return replace(self, phase="Succeeded")
        return replace(self, phase="Failed", errors=(error.message,), error_code=error.code)

    def require_success(self) -> None:
        """Raise the `DecubeError` that has ended it, if any."""
        if self.phase != "Succeeded":
            kind = _ERRORS.get(self.error_code, DecubeError)
            raise kind(f"{self.node} is not drained: {'; '.join(self.errors)}")


def describe_move(move: Move) -> str:
    """Return the volumes of a move, and its target."""
    claims = ", ".join(f"{move.namespace}/{claim}" for claim in sorted(move.claims))
    return f"{claims} to {move.target}"
