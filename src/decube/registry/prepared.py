"""What the two stages of a write return: a `PreparedWrite`, and then a `CommittedWrite`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Literal

import msgspec

from decube.kube.kinds import ResourceKind
from decube.kube.metadata import Object
from decube.registry.options import WriteOptions
from decube.registry.storage.transactions import NO_EXTRA_OPERATIONS, ExtraTxnOperations
from decube.store.types import KeyValue

Effect = Literal["store", "remove", "none"]


class PreparedWrite(msgspec.Struct, frozen=True, kw_only=True):
    """An admitted and valid change of one object, which is not stored yet.

    The request does not determine the effect: a DELETE stores an object that has finalizers, and
    the UPDATE that drops the last of them removes it.
    """

    kind: ResourceKind
    key: bytes
    operation: Literal["CREATE", "UPDATE", "DELETE"]
    effect: Effect
    options: WriteOptions
    new: Object
    """The object to store, or its last state if it is removed; in the request's API version."""
    old: Object | None = None
    """The decoded `row`; None also if that is unreadable."""
    row: KeyValue | None = None
    """The stored version that the write replaces; None for a create."""
    extra: ExtraTxnOperations = NO_EXTRA_OPERATIONS
    """What admission and the allocation of addresses add to the transaction."""
    updated_at: str = ""
    """The `updateTimestamp` of a pod of the flat API; "" keeps it."""
    prepare_again: Callable[[Any], Awaitable[PreparedWrite]]
    """Repeats the first stage after a conflict, with the row that `key` has now.

    For a create that is None, unless the name is taken.
    """


class CommittedWrite(msgspec.Struct, frozen=True):
    """The result of a write. After a conflict, `write` is the one that was prepared last."""

    write: PreparedWrite
    obj: Object
    """The object for the response."""
    revision: int = 0
    """0 if nothing was written: the write had no effect, or was a dry run."""
    stored_json: bytes = b""
    """`obj` in its stored form, without `resourceVersion`, if that is at hand."""

    @property
    def is_gone(self) -> bool:
        """Whether the object was removed."""
        return self.write.effect == "remove"
