"""The operation that switches claims to their copies, and what the routes return."""

from __future__ import annotations

import math
from typing import Annotated, Final

import msgspec

from decube.kit.durations import Duration
from decube.kube.replicated_volumes import CopyState
from decube.operations.types import Operation
lazy from decube.replicas.protocol import CopiedVolume

REPLICAS_PATH: Final = "/decube/v1/replicas/"
MARK_PREFIX: Final = "failover/"
"""With an id, the annotation `MOVING` of the claims that a `Failover` holds."""


class Failover(Operation, frozen=True, kw_only=True, tag=True):
    """Switches claims to their copies on `target`. One that `is_lossless` sends a last round first.

    `lost_s` is at least the duration of the lost writes. Once it is stored, the operation can only
    go forward. Without `max_loss_s`, a person has accepted any loss.
    """

    source: str
    target: str
    volumes: tuple[CopiedVolume, ...]
    claim_uids: tuple[str, ...]
    is_lossless: bool
    max_loss_s: float | None = None
    lost_s: int | None = None

    @property
    def claims(self) -> tuple[str, ...]:
        """The names of its claims."""
        return tuple(volume.claim for volume in self.volumes)

    @property
    def kind_name(self) -> str:
        """`switchover` or `failover`."""
        return "switchover" if self.is_lossless else "failover"

    @property
    def subject(self) -> str:
        """Its claims and their way."""
        return f"{', '.join(self.claims)} from {self.source} to {self.target}"

    def describe_loss(self, verb: str = "") -> str:
        """Say what it has lost, once that is known, or what `would be` lost."""
        if self.is_lossless:
            return f"no write {verb or 'was'} lost"
        return f"the writes of at most {describe_seconds(self.lost_s or 0)} {verb or 'were'} lost"


class PromoteRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Switches a claim to its copy, with those that its pods also use."""

    volume: Annotated[str, msgspec.Meta(min_length=1, max_length=253)]
    accepts_loss: bool = False
    """It is needed if the volume in use cannot send its last changes."""
    is_dry_run: bool = False


class Copy(msgspec.Struct, frozen=True, kw_only=True):
    """The copy of a claim whose volume is on `node`. `age_s` is None if it is not known."""

    namespace: str
    claim: str
    node: str
    copy_node: str
    state: CopyState
    age_s: float | None
    message: str
    last_failover: str

    def describe(self) -> str:
        """Return its node and its age, such as `m2, 3s old`."""
        age = "" if self.age_s is None else f"{describe_seconds(self.age_s)} old"
        state = "" if self.state == "Current" and age else self.state.lower()
        return ", ".join(filter(None, (self.copy_node, age, state)))


class CopyList(msgspec.Struct, frozen=True, kw_only=True):
    """The copies of a namespace or of all, and the latest failovers, the newest first."""

    copies: list[Copy]
    failovers: list[Failover]


def describe_seconds(seconds: float) -> str:
    """Return a duration that is rounded up, such as `1m5s`."""
    return Duration.of_seconds(math.ceil(seconds)).short
