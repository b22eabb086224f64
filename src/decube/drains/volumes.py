"""Moves the local volumes of a drain, by the requests that `decube volumes move` sends.

So each move is an operation of its own, with its own permissions.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from decube.backups.types import BACKUPS_PATH, MOVE_IS_ACTIVE, Move, MoveRequest
from decube.drains.types import describe_move
from decube.kit.errors import Conflict, DecubeError
from decube.kube.kinds import PERSISTENT_VOLUMES
from decube.kube.local_volumes import (
    is_local_path_volume,
    node_name_of_local_volume,
    to_on_disk_volume_record,
)
from decube.kube.metadata import namespace_of
from decube.kube.replicated_volumes import copy_node_of

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kube.api import PersistentVolume, Pod

_PLANNING_S_MAX: Final = 60.0


def claims_of(pods: Iterable[Pod]) -> set[str]:
    """Return the claims that pods use, as NAMESPACE/NAME."""
    return {
        f"{namespace_of(pod)}/{volume['persistentVolumeClaim']['claimName']}"
        for pod in pods
        for volume in pod["spec"].get("volumes") or ()
        if "persistentVolumeClaim" in volume
    }


async def find_local_claims(api: KubernetesClient, claims: set[str]) -> tuple[str, ...]:
    """Return those of the claims that have a local volume and no copy. Raises `DecubeError`."""
    if not claims:
        return ()
    volumes = (volume for volume in await _bound_local_volumes(api) if not copy_node_of(volume))
    return tuple(sorted(claims & set(map(_claim_of, volumes))))


async def plan_moves(api: KubernetesClient, claims: Iterable[str]) -> tuple[Move, ...]:
    """Return the dry runs of the moves. Claims that share a pod move together."""
    moves: list[Move] = []
    for claim in claims:
        namespace, _, name = claim.partition("/")
        if not any(move.namespace == namespace and name in move.claims for move in moves):
            moves.append(await _post(api, namespace, MoveRequest(volume=name, is_dry_run=True)))
    return tuple(moves)


async def has_left_source(api: KubernetesClient, move: Move) -> bool:
    """Return whether the volumes of a planned move are elsewhere by now. Raises `DecubeError`."""
    volumes = await _bound_local_volumes(api)
    elsewhere = {_claim_of(v) for v in volumes if node_name_of_local_volume(v) != move.source}
    return all(f"{move.namespace}/{claim}" in elsewhere for claim in move.claims)


async def start_move(api: KubernetesClient, move: Move) -> Move | None:
    """Start a planned move; None while another one has its volumes. Raises `DecubeError`."""
    try:
        return await _post(api, move.namespace, replace(move.request, is_dry_run=False))
    except Conflict as error:
        if error.details.get("reason") != MOVE_IS_ACTIVE:
            raise
        return None


async def read_move(api: KubernetesClient, move: Move) -> Move:
    """Read a started move. Raises `DecubeError`."""
    return msgspec.convert(await api.call("GET", f"{BACKUPS_PATH}{move.namespace}/{move.id}"), Move)


def require_no_failure(move: Move) -> None:
    """Raise `DecubeError` if a move has ended with anything but success."""
    if not move.is_active and move.phase != "Succeeded":
        raise DecubeError(f"cannot move {describe_move(move)}: {'; '.join(move.errors)}")


async def _bound_local_volumes(api: KubernetesClient) -> list[PersistentVolume]:
    volumes, _ = await api.list(PERSISTENT_VOLUMES, {})
    return [
        volume
        for volume in volumes
        if is_local_path_volume(volume) and volume["status"].get("phase") == "Bound"
    ]


def _claim_of(volume: PersistentVolume) -> str:
    return to_on_disk_volume_record(volume).claim


async def _post(api: KubernetesClient, namespace: str, request: MoveRequest) -> Move:
    path = f"{BACKUPS_PATH}{namespace}/move"
    response = await api.with_timeout(_PLANNING_S_MAX).call("POST", path, request)
    return msgspec.convert(response, Move)
