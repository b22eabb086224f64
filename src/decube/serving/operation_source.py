"""How a part contributes to the list of long operations."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable

    from decube.access.permissions import Permission
    from decube.model.operations import OperationStatus


@dataclass(frozen=True, slots=True)
class Cancellation:
    """Cancels an operation for a user who has `permission` in its namespace.

    `run` gets the name of that user. Afterwards the operation is `Cancelled`, unless it had ended.
    One that undoes its changes first stays active until then.
    """

    permission: Permission
    run: Callable[[OperationStatus, str], Awaitable[object]]


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationSource:
    """Finds the operations of some `kinds` on any server, for users who have `permission`.

    `find` gets a namespace and an id, each "" for all. It may return more than that, and raises
    `DecubeError` if it cannot tell. If the source `is_namespaced`, a permission in a namespace
    counts for the operations of that namespace. Without a `cancellation`, each unfinished operation
    has a `cancel_obstacle`.
    """

    kinds: tuple[str, ...]
    find: Callable[[str, str], Awaitable[Iterable[OperationStatus]]]
    permission: Permission
    cancellation: Cancellation | None = None
    is_namespaced: bool = False
