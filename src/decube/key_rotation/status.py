"""Describes the CAs and keys of a cluster, and the progress of their rotations."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.apiserver.identity.cluster import ca_fingerprint_of, derive_cluster_ca
from decube.apiserver.identity.ingress import derive_ingress_ca
from decube.apiserver.identity.token_key import derive_token_signing_key
from decube.key_rotation.dependents import DependentFinder
from decube.keyring.phases import PHASES, PURPOSES, KeyringStatus, KeyStatus
from decube.keyring.row import secret_id
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from decube.key_rotation.context import RotationContext
    from decube.keyring.phases import KeyName

_DEPENDENTS_MAX: Final = 200


def names_of_keys(context: RotationContext) -> list[KeyName]:
    """Return the keys that this cluster has."""
    return [name for name in PHASES if name != "etcd-ca" or context.node.servers is not None]


async def read_status(context: RotationContext) -> KeyringStatus:
    """Return the status of all keys. Raises `DecubeError`."""
    await context.keyring.refresh()
    keys = []
    for name in names_of_keys(context):
        rotation = context.keyring.stored.rotations.get(name)
        key_id = await asyncio.to_thread(_id_of, context, name)
        status = KeyStatus(name=name, protects=PURPOSES[name], id=key_id)
        if rotation is not None:
            is_running = rotation.is_running
            found = await DependentFinder(context, name, rotation).find() if is_running else []
            status = replace(
                status,
                phase=rotation.phase,
                since=rfc3339(datetime.fromtimestamp(rotation.changed_s, UTC)),
                ignored=rotation.ignored,
                dependents=tuple(found[:_DEPENDENTS_MAX]),
                dependent_count=len(found),
                left_behind=rotation.left_behind,
            )
        keys.append(status)
    return KeyringStatus(tuple(keys))


def _id_of(context: RotationContext, name: KeyName) -> str:
    keyring = context.keyring
    match name:
        case "ca" | "ingress-ca":
            derive = derive_cluster_ca if name == "ca" else derive_ingress_ca
            return ca_fingerprint_of(derive(keyring.versions(name).active))
        case "tokens":
            return derive_token_signing_key(keyring.versions(name).active).id
        case "secrets" | "jobs":
            return next(iter((keyring.jobs if name == "jobs" else keyring.kubernetes).ids), "")
        case "cluster-secret":
            return next(map(secret_id, keyring.sources.read().secrets), "")
        case "etcd-ca":
            return context.node.servers.peer_secret_id if context.node.servers else ""
