"""What replicated volumes need of their server."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from pathlib import Path

    from decube.applications.object_lister import ObjectLister
    from decube.backups.agent_link import AgentLink
    from decube.store.protocol import Store


@dataclass(frozen=True, kw_only=True)
class ReplicasNeeds:
    """The dependencies of `ReplicasPart`. `dial` gets a node and a query."""

    store: Store
    listers: ObjectLister
    kubeconfig: Path
    dial: Callable[[str, str], Awaitable[AgentLink | None]]
    find_namespace_uid: Callable[[str], Awaitable[str]]
    is_leader: Callable[[], bool]
    wait_until_ready: Callable[[], Awaitable[None]]
