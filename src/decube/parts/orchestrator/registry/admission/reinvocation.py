"""Which webhooks and policies see an object again because others have changed it since."""

from __future__ import annotations

import copy
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Hashable

    from decube.parts.orchestrator.model.metadata import Object


class Again:
    """What a second round asks. `called` may be asked, `wanted` are."""

    def __init__(self) -> None:
        self.called: set[Hashable] = set()
        self.wanted: set[Hashable] = set()
        self._left: Object | None = None

    def want_called(self) -> None:
        """Note that the object has changed since the calls."""
        self.wanted.update(self.called)
        self.called.clear()

    def leave(self, item: Object | None) -> None:
        """Keep the object as it is at the end of a round."""
        self._left = copy.deepcopy(item) if self.called else None

    def return_to(self, item: Object | None) -> None:
        """Begin the second round with an object, which others can have changed."""
        if self.called and item != self._left:
            self.want_called()
