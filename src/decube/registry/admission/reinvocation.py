"""Implements `reinvocationPolicy: IfNeeded` for mutating webhooks and policies."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kube.schema.json_values import deep_copy

if TYPE_CHECKING:
    from collections.abc import Hashable

    from decube.kube.metadata import Object


class ReinvocationContext:
    """Tracks which mutating webhooks or policies must be reinvoked, like `webhookReinvokeContext`.

    `invoked` holds the `IfNeeded` mutators that have run since the last mutation. The next mutation
    moves them to `to_reinvoke`.
    """

    def __init__(self) -> None:
        self.invoked: set[Hashable] = set()
        self.to_reinvoke: set[Hashable] = set()
        self._last_output: Object | None = None

    def schedule_reinvocation(self) -> None:
        """Record that the object changed, so earlier `IfNeeded` webhooks or policies run again."""
        self.to_reinvoke.update(self.invoked)
        self.invoked.clear()

    def set_last_invocation_output(self, item: Object | None) -> None:
        """Remember the object after a round of mutating admission, to detect later changes."""
        self._last_output = deep_copy(item) if self.invoked else None

    def schedule_reinvocation_if_changed(self, item: Object | None) -> None:
        """Schedule the `IfNeeded` mutators to run again if the object changed since they ran."""
        if self.invoked and item != self._last_output:
            self.schedule_reinvocation()
