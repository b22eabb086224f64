"""The annotations of local volumes that keep a copy on a second node, which `replicas/` maintains.

A user asks for a copy on the claim. What decides about data is on the PersistentVolumes, which
neither a team nor a node can change:

    the volume in use   COPY_NODE: m2          its pods run behind the fence
    its copy on m2      COPY_OF: CLAIM_UID     reserved for a claim that cannot exist

The claim's `STATUS` only informs. It changes with the state, and not with each round.
"""

from __future__ import annotations

from collections import defaultdict
from contextlib import suppress
from datetime import datetime
from typing import TYPE_CHECKING, Final, Literal

import msgspec

from decube.kit.durations import parse_duration
from decube.kube.metadata import annotations_of, is_terminating

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.kube.api import PersistentVolume, PersistentVolumeClaim

REPLICATED: Final = "volumes.decube.io/replicated"
"""A claim's annotation, "true" or "false". Without it, the name of the claim's class decides."""
REPLICATED_CLASS: Final = "replicated"
MAX_LOSS: Final = "volumes.decube.io/max-loss"
"""A claim's annotation: the duration of writes that a failover may lose without a person."""
STATUS: Final = "volumes.decube.io/copy"
COPY_NODE: Final = "volumes.decube.io/copy-node"
COPY_OF: Final = "volumes.decube.io/copy-of"
COPY_ID: Final = "volumes.decube.io/copy-id"
"""It is new whenever a volume becomes a copy, so that no node trusts its earlier records."""
STALE_S: Final = 30.0
"""An older copy is no longer `Current`."""
MAX_LOSS_S_DEFAULT: Final = 120.0
"""It includes the time until a hung agent is noticed, and its pods are cut off."""

CopyState = Literal["Missing", "Copying", "Current", "Stale", "Waiting"]
"""`Copying` precedes the first complete copy. `Waiting` has lost its node, and needs a person."""


class CopyStatus(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """The state of a claim's copy on `node`. `message` says what is wrong, and what to do."""

    state: CopyState
    node: str = ""
    message: str = ""
    copied_at: datetime | None = None
    """The instant of a copy that is not `Current`, if it is known."""
    last_failover: str = ""
    """What the last failover has lost, as a sentence."""


def wants_copy(claim: PersistentVolumeClaim) -> bool:
    """Return whether a claim asks for a copy on a second node."""
    if (choice := annotations_of(claim).get(REPLICATED)) is not None:
        return choice == "true"
    return claim["spec"].get("storageClassName") == REPLICATED_CLASS


def copy_status(claim: PersistentVolumeClaim) -> CopyStatus | None:
    """Return what the leader has reported about a claim's copy, or None if it wants none."""
    if not wants_copy(claim):
        return None
    try:
        return msgspec.json.decode(annotations_of(claim).get(STATUS, ""), type=CopyStatus)
    except msgspec.DecodeError:
        return CopyStatus("Copying")


def max_loss_s_of(claim: PersistentVolumeClaim) -> float:
    """Return what a failover may lose. 0 for an invalid value leaves each loss to a person."""
    if MAX_LOSS not in annotations_of(claim):
        return MAX_LOSS_S_DEFAULT
    with suppress(ValueError):
        return max(parse_duration(annotations_of(claim)[MAX_LOSS]).seconds, 0.0)
    return 0.0


def copy_node_of(volume: PersistentVolume) -> str:
    """Return the node on which a volume's pods may start after a failover, or ""."""
    return annotations_of(volume).get(COPY_NODE, "")


def is_copy(volume: PersistentVolume) -> bool:
    """Return whether a volume holds the copy of another one. No pod can use it."""
    return COPY_OF in annotations_of(volume)


def copies_by_claim_uid(volumes: Iterable[PersistentVolume]) -> dict[str, list[PersistentVolume]]:
    """Return the copies that are not being deleted."""
    copies = defaultdict[str, list["PersistentVolume"]](list)
    for volume in volumes:
        if is_copy(volume) and not is_terminating(volume):
            copies[annotations_of(volume)[COPY_OF]].append(volume)
    return dict(copies)
