"""The sizes and last backups of `decube volumes list`. What is out of reach stays unknown."""

from collections.abc import Collection
from contextlib import suppress
from datetime import datetime
from typing import Final

import msgspec

from decube.backups.types import Backup
from decube.cli.orchestrator.operations import api
from decube.cli.orchestrator.options import Session
from decube.kit.errors import DecubeError
from decube.kit.tasks import for_each_concurrently
from decube.kube.kinds import NAMESPACES, NODES
from decube.kube.local_volumes import SIZES_PATH
from decube.kube.metadata import name_of, uid_of

_NODE_S_MAX: Final = 4.0


async def read_sizes(session: Session, nodes: Collection[str]) -> dict[tuple[str, str], int]:
    """Return the used bytes by node and volume."""
    sizes = {}

    async def ask(node: str) -> None:
        with suppress(DecubeError, msgspec.ValidationError):
            path = NODES.path("", node, "proxy") + SIZES_PATH
            response = await session.api.with_timeout(_NODE_S_MAX).call("GET", path)
            for name, size in msgspec.convert(response, dict[str, int]).items():
                sizes[node, name] = size

    await for_each_concurrently(nodes, ask)
    return sizes


async def read_last_backups(session: Session) -> dict[str, datetime] | None:
    """Return the start of the last backup by `NAMESPACE/CLAIM`; None if the user cannot know."""
    try:
        operations = await api.list_operations(session, "")
    except DecubeError:
        return None
    uids = {}
    with suppress(DecubeError):  # Otherwise those of an earlier namespace of the name count too.
        namespaces, _ = await session.api.list(NAMESPACES, {})
        uids = {name_of(namespace): uid_of(namespace) for namespace in namespaces}
    return {
        f"{backup.namespace}/{volume.name}": backup.created_at
        for backup in reversed(operations)
        if isinstance(backup, Backup) and backup.is_restorable
        for volume in backup.volumes
        if volume.state == "Saved"
        if backup.belongs_to(uids.get(backup.namespace, backup.namespace_uid), (volume.name,))
    }
