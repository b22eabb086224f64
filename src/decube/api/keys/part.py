"""The keys part: REST routes to read the store, and to write keys of other programs."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.api.keys.rest import KeyRoutes
from decube.api.keys.service import Keys
from decube.serving.part import Part
from decube.serving.rest.routing import RestRoutes, RestStreams

if TYPE_CHECKING:
    from decube.access.guard import Guard
    from decube.store.protocol import Store


class KeysPart(Part):
    """The part that serves raw keys and values over REST."""

    def __init__(self, store: Store, guard: Guard) -> None:
        self._store = store
        self._guard = guard

    def rest_routes(self, streams: RestStreams) -> RestRoutes:  # noqa: ARG002
        """Return the routes of keys."""
        return RestRoutes(KeyRoutes(Keys(self._store), self._guard))
