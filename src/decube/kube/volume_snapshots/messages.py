"""What the leader asks an agent about snapshots. Each request can be repeated.

The response is a list of `NodeSnapshot`: those that the request has taken or listed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import msgspec

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

Name = Annotated[str, msgspec.Meta(pattern=r"\A[a-z0-9][-.a-z0-9]{0,199}\Z")]
"""Of a volume or a snapshot, and so of a file."""


class Owner(msgspec.Struct, frozen=True):
    """The VolumeSnapshot for which a snapshot was taken."""

    namespace: str
    name: str
    uid: str


class NodeSnapshot(msgspec.Struct, frozen=True):
    """A snapshot on a node. Its volume had the capacity `size_bytes`, as a limit if `is_sized`."""

    name: str
    owner: Owner
    size_bytes: int
    is_sized: bool
    created_ns: int


class LiveVolume(msgspec.Struct, frozen=True):
    """A volume, and the claim whose pods pause for its snapshot."""

    name: Name
    namespace: str
    claim: str


class _Request(msgspec.Struct, frozen=True, tag=True):
    pass


class TakeSnapshot(_Request, frozen=True):
    """Takes a snapshot, unless it exists. `quota_bytes` is the namespace's, 0 without one."""

    name: Name
    volume: LiveVolume
    owner: Owner
    size_bytes: int
    is_sized: bool
    quota_bytes: int


class ListSnapshots(_Request, frozen=True):
    """Lists all snapshots of the node, or the one with a name."""

    name: str | None = None


class DeleteSnapshot(_Request, frozen=True):
    """Deletes a snapshot, if it exists."""

    name: str


class CloneVolume(_Request, frozen=True):
    """Creates the volume `target` from a snapshot or another volume, unless it exists."""

    source: Name | LiveVolume
    target: Name
    limit_bytes: int | None


Request = TakeSnapshot | ListSnapshots | DeleteSnapshot | CloneVolume

type AskNode = Callable[[str, Request], Awaitable[list[NodeSnapshot]]]
"""Sends a request to the agent of a node. Raises `StatusError`."""
