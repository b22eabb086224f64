"""The one request with which an agent acquires, renews and releases fences, and acts as a partner.

An agent has one request under way at a time, but may send it to several servers. So a server can
get any request twice, late, or from an agent that has ended.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec

FENCES_PATH: Final = "/decube/v1/fences/"
LEASE_S: Final = 10.0
"""A renewal lasts this long, from before it was requested."""
EXPIRY_WAIT_S: Final = LEASE_S + 1.5
"""The difference covers the kernel's rounding to seconds, and clocks that run at other rates."""
FENCES_MAX: Final = 2000
_SINGLETONS: Final = "singleton/"
_VOLUMES: Final = "volume/"

_Name = Annotated[str, msgspec.Meta(max_length=330)]
_Terms = Annotated[tuple[_Name, ...], msgspec.Meta(max_length=FENCES_MAX)]


class PodReference(msgspec.Struct, frozen=True):
    """The pod for which a fence is claimed."""

    namespace: _Name
    name: _Name
    uid: _Name


class FenceClaim(msgspec.Struct, frozen=True, omit_defaults=True):
    """Renews the `term` of a fence. Without one, it asks for a new term.

    `id` is random, and lets a server recognize a repetition. `replaces` is an earlier term of the
    same node, whose partner the agent does not ask any more.
    """

    id: _Name
    fence: _Name
    pod: PodReference
    term: _Name = ""
    replaces: _Name = ""


class FenceRequest(msgspec.Struct, frozen=True, omit_defaults=True):
    """`released` are terms whose pods have stopped, `confirmed` those that a partner has ended."""

    claims: Annotated[tuple[FenceClaim, ...], msgspec.Meta(max_length=FENCES_MAX)] = ()
    released: _Terms = ()
    confirmed: _Terms = ()


class Verdict(msgspec.Struct, frozen=True, omit_defaults=True):
    """The response to a claim. `replaceable` names a term that the node already has."""

    state: Literal["granted", "waiting", "replaceable", "ended"]
    term: str = ""
    partner: str = ""
    partner_ips: tuple[str, ...] = ()
    has_better_partner: bool = False
    """The holder should replace the term, which is the only way to change the partner."""
    message: str = ""


class FenceResponse(msgspec.Struct, frozen=True, omit_defaults=True):
    """The verdicts by the ids of the claims, and what the node has to do as a partner."""

    verdicts: dict[str, Verdict] = {}
    renewable: tuple[str, ...] = ()
    """All terms that it may renew. Only their holders and partners know them."""
    to_confirm: tuple[str, ...] = ()


def singleton_fence(namespace: str, name: str) -> str:
    """Return the name of a singleton's fence, which one pod holds."""
    return f"{_SINGLETONS}{namespace}/{name}"


def volume_fence(volume: str) -> str:
    """Return the name of a PersistentVolume's fence, which the pods of one node share."""
    return f"{_VOLUMES}{volume}"


def volume_of_fence(fence: str) -> str:
    """Return the name of a fence's PersistentVolume, or "" for a singleton's."""
    return fence.removeprefix(_VOLUMES) if fence.startswith(_VOLUMES) else ""
