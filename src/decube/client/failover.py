"""Equal servers. If one cannot be reached, a client goes on with the next."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable


class ServerAddress(NamedTuple):
    """Where a server listens."""

    host: str
    port: int


class FailoverList:
    """The known servers. The first is the one that could be reached last."""

    def __init__(self, known: Iterable[ServerAddress]) -> None:
        self._known = tuple(dict.fromkeys(known))

    def all(self) -> tuple[ServerAddress, ...]:
        """Return the servers in the order in which to try them."""
        return self._known

    def prefer(self, place: ServerAddress) -> None:
        """Try a server first from now on."""
        if self._known[0] != place:
            self._known = tuple(dict.fromkeys((place, *self._known)))

    def put_last(self, place: ServerAddress) -> None:
        """Try a server last from now on: it answers, but cannot work."""
        self._known = (*(one for one in self._known if one != place), place)

    def replace(self, known: Iterable[ServerAddress]) -> None:
        """Take over which servers there are. The preferred one stays the first."""
        new = dict.fromkeys(known)
        kept = [place for place in self._known if place in new]
        self._known = tuple(dict.fromkeys((*kept, *new)))
