"""What applications need of their server."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from decube.applications.object_lister import ObjectLister

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Sequence
    from pathlib import Path

    from decube.applications.notes import Note
    from decube.kube.kinds import ResourceKind
    from decube.kube.placement.simulation import Simulation
    from decube.model.servers import ServerInfo
    from decube.store.protocol import Store


class CachedObjects(ObjectLister, Protocol):
    """The watch caches of the API server."""

    def find_kind(self, api_version: str, kind: str) -> ResourceKind | None:
        """Return a kind if it is served."""

    async def wait_until_current(self, kinds: Iterable[ResourceKind]) -> None:
        """Wait until the caches of these kinds have all earlier writes."""

    async def get_from_cache_or_store(self, kind: ResourceKind, namespace: str, name: str) -> Any:  # noqa: ANN401
        """Return an object, or None if it does not exist."""

    async def has_object(self, kind: ResourceKind, namespace: str, name: str) -> bool:
        """Return whether an object exists."""

    async def watch_label(
        self, kind: ResourceKind, label: str, notify: Callable[[str, str], None]
    ) -> None:
        """Report the namespace and the label's value of each object that has it, or changes."""


class Servers(NamedTuple):
    """The running servers that could lead by themselves, and how many the control plane needs."""

    running: Sequence[ServerInfo]
    needed: int


@dataclass(frozen=True, kw_only=True)
class ApplicationsNeeds:
    """What applications need of their server. `kubeconfig` is an administrator's, for its API."""

    store: Store
    listers: CachedObjects
    kubeconfig: Path
    has_address_pool: bool
    node_timeout_s: float
    find_namespace_uid: Callable[[str], Awaitable[str]]
    is_leader: Callable[[], bool]
    wait_until_ready: Callable[[], Awaitable[None]]
    old_servers: Callable[[], Sequence[str]]
    servers: Callable[[], Servers]
    simulate_scheduler: Callable[[], Awaitable[Simulation | None]]
    describe_copies: Callable[[str, Sequence[str]], Awaitable[list[Note]]]
    """Gets a namespace and replicated claims, and asks the nodes of their copies."""
