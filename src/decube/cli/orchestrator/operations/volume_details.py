"""The rows, sizes and last backups of `decube volumes list`. What is out of reach stays unknown."""

from collections.abc import Collection
from contextlib import suppress
from datetime import datetime
from typing import Final, NamedTuple

import msgspec

from decube.cli.kubernetes.options import Session
from decube.cli.orchestrator.operations import api
from decube.kit.errors import DecubeError
from decube.kit.tasks import for_each_concurrently
from decube.kube.kinds import NODES, PERSISTENT_VOLUME_CLAIMS
from decube.kube.local_volumes import SIZES_PATH
from decube.kube.metadata import annotations_of, name_of
from decube.kube.volumes import SELECTED_NODE

_NODE_S_MAX: Final = 4.0


class VolumeRow(NamedTuple):
    """A volume. `claim` is `NAMESPACE/NAME`."""

    name: str
    node: str
    status: str
    claim: str
    capacity: str
    is_bound: bool
    kind: str = ""
    """Empty if the user may not read PersistentVolumes."""


async def read_volumes_of_claims(session: Session) -> list[VolumeRow]:
    """Return the volume of each claim in a session's namespace. Raises `DecubeError`."""
    claims, _ = await session.api.list(PERSISTENT_VOLUME_CLAIMS, {}, session.namespace)
    return [
        VolumeRow(
            name=claim["spec"].get("volumeName", ""),
            node=annotations_of(claim).get(SELECTED_NODE, ""),
            status=claim.get("status", {}).get("phase", "Pending"),
            claim=f"{session.namespace}/{name_of(claim)}",
            capacity=str(claim.get("status", {}).get("capacity", {}).get("storage", "")),
            is_bound=claim.get("status", {}).get("phase") == "Bound",
        )
        for claim in claims
    ]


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


async def read_last_backups(session: Session, namespace: str = "") -> dict[str, datetime] | None:
    """Return the start of the last backup by `NAMESPACE/CLAIM`; None if the user cannot know."""
    try:
        found = await api.list_last_backups(session, namespace)
    except DecubeError:
        return None
    return {f"{last.namespace}/{last.claim}": last.created_at for last in found}
