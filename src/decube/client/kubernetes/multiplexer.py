"""The interface through which the informers of a client share one stream, as an agent's do."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Callable, Mapping

    from decube.client.kubernetes.resource import ObjectKey
    from decube.kit.errors import DecubeError


class WatchSelection(NamedTuple):
    """The objects that an informer watches. `view` names the part of them that it needs."""

    resource: str
    namespace: str
    query: Mapping[str, str]
    view: str


class WatchMultiplexer(Protocol):
    """Carries many watches in one stream, and reconnects on its own."""

    @property
    def is_interrupted(self) -> bool:
        """Whether the stream has broken, and has not caught up again."""
        ...

    @property
    def is_cluster_large(self) -> bool:
        """Whether the server asks for longer intervals. Such a server also reads gzip."""
        ...

    def follow(
        self,
        selection: WatchSelection,
        transform: Callable[[Any], Any],
        on_error: Callable[[DecubeError], None],
    ) -> AsyncGenerator[dict[ObjectKey, Any]]:
        """Yield all objects, then each batch of changes, in which None is a deletion.

        Ends if the server does not carry this watch, or no longer.
        """
        ...

    def reconnection_jitter_s(self) -> float:
        """Return a random delay to add before any other stream to a server is opened again."""
        ...

    def poll_interval_s(self, usual_s: float) -> float:
        """Return the interval of a periodic request, which is longer in a large cluster."""
        ...
