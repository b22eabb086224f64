"""Starts rotations, does the work of each phase, and enters the next one.

Every change is a conditional write of the keyring that names the generation it has read. So two
leaders cannot skip a phase, and a step that is repeated after a failover changes nothing.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

import structlog
from msgspec.structs import replace

from decube.apiserver.identity.cluster import ca_fingerprint_of, derive_cluster_ca
from decube.key_rotation.dependents import DependentFinder
from decube.key_rotation.records import delete_records
from decube.keyring.phases import PHASES, requested_annotation
from decube.keyring.rotation import Rotation
from decube.keyring.row import secret_id
from decube.keyring.sources import new_secret, read_secret_lines, write_secrets
from decube.keyring.values import reencrypt_secrets
from decube.kit.clock import SystemClock
from decube.kit.errors import Compacted, Conflict, Unavailable, system_reason
from decube.kit.tasks import for_each_concurrently
from decube.kube.errors import StatusError
from decube.kube.kinds import NODES
from decube.kube.metadata import annotations_of, key_of, with_annotations
from decube.model.joining import MEMBERS_MIN
from decube.registry.options import WriteOptions

if TYPE_CHECKING:
    from collections.abc import Collection

    from decube.key_rotation.context import RotationContext
    from decube.keyring.keys import Keys
    from decube.keyring.phases import Ignorable, KeyName
    from decube.kube.api import Node

_NODE_PHASES: Final = {
    ("ca", "trust"),
    ("ca", "issue"),
    ("ca", "distrust"),
    ("tokens", "issue"),
}
_LEFT_BEHIND_MAX: Final = 200
"""The keyring is one row. Machines come first."""
_CLOCK: Final = SystemClock()
_log = structlog.get_logger("decube.keyring")


def obstacle_to(context: RotationContext, name: KeyName) -> str:
    """Return why this cluster cannot replace a key by itself, or ""."""
    node, registry = context.node, context.node.servers
    if name == "etcd-ca":
        if registry is None:
            return "the cluster has one only with store.backend auto"
        is_single = len(registry.names) == 1 and node.settings.store.backend == "embedded"
        needs_quorum = not is_single and not node.settings.store.uses_postgres
        if needs_quorum and len(registry.names) < MEMBERS_MIN:
            return "its servers restart one by one, which needs three: let another one join"
    if name == "cluster-secret":
        has_peers = node.settings.store.backend != "embedded" or (
            node.replication is not None and bool(node.replication.current_state().peers)
        )
        if context.keyring.sources.is_configured or (registry is None and has_peers):
            return "you give it to the servers: see `decube manual cluster-secret#rotate-it`"
    return ""


async def start_rotations(
    context: RotationContext, names: Collection[KeyName], ignored: Collection[Ignorable], user: str
) -> None:
    """Start rotations, except those that are running. Raises `Conflict` and store errors."""
    for name in names:
        if obstacle := obstacle_to(context, name):
            raise Conflict(f"cannot replace {name}: {obstacle}")

    def change(keys: Keys) -> Keys:
        now_s = _CLOCK.unix_s()
        for name in names:
            last = keys.rotations.get(name)
            if last is None or not last.is_running:
                started = Rotation(
                    generation=last.generation + 1 if last else 1,
                    phase="pending",
                    old=_present_version(context, keys, name),
                    started_s=now_s,
                    changed_s=now_s,
                    replaced=last.replaced if last else (),
                    user=user,
                )
                keys = keys.with_rotation(name, started)
        return _ignoring(keys, names, ignored)

    if not context.running_rotations():
        await delete_records(
            context.store
        )  # which a crash at the end of the last one may have left
    await context.keyring.update_rotations(change)
    _log.info("replacing keys", keys=sorted(names), ignoring=sorted(ignored))


async def ignore_dependents(
    context: RotationContext, names: Collection[KeyName], ignored: Collection[Ignorable]
) -> None:
    """Let running rotations continue without some kinds of dependents."""
    await context.keyring.update_rotations(lambda keys: _ignoring(keys, names, ignored))
    _log.warning("keys are replaced without waiting", keys=sorted(names), ignoring=sorted(ignored))


def _ignoring(keys: Keys, names: Collection[KeyName], ignored: Collection[Ignorable]) -> Keys:
    for name in names:
        rotation = keys.rotations.get(name)
        if rotation and rotation.is_running:
            kinds = tuple(sorted({*rotation.ignored, *ignored}))
            keys = keys.with_rotation(name, replace(rotation, ignored=kinds))
    return keys


def _present_version(context: RotationContext, keys: Keys, name: KeyName) -> str:
    """Return the secret in use, or its id if the keyring must not hold it."""
    if name == "etcd-ca":
        return context.node.servers.peer_secret_id if context.node.servers else ""
    if name == "cluster-secret":
        return secret_id(context.keyring.sources.read().secrets[0])
    if last := keys.rotations.get(name):
        return last.new
    return keys.jobs[0] if name == "jobs" else keys.kubernetes[0]


async def advance(context: RotationContext, name: KeyName, rotation: Rotation) -> None:
    """Do the work of a rotation's phase, and end the phase if nothing depends on it."""
    finder = DependentFinder(context, name, rotation)
    if await finder.find_servers():
        return
    if (name, rotation.phase) in _NODE_PHASES:
        if rotation.phase == "trust" and await finder.find_stale_ca_bundles():
            return
        await _ask_nodes(context, name, rotation)
    await _do_work_of_phase(context, name, rotation)
    others = await finder.find_others()
    if others.awaited:
        return
    ignored = (f"{dependent.kind}/{dependent.name}" for dependent in others.ignored)
    left_behind = tuple(dict.fromkeys((*rotation.left_behind, *ignored)))[:_LEFT_BEHIND_MAX]
    following = replace(await _next_phase(name, rotation), left_behind=left_behind)

    def change(keys: Keys) -> Keys:
        current = keys.rotations[name]
        if current.generation != rotation.generation:
            return keys
        return keys.with_rotation(name, replace(following, ignored=current.ignored))

    await context.keyring.update_rotations(change)
    _log.info("a rotation enters its next phase", key=name, phase=following.phase)
    if not context.running_rotations():
        await delete_records(context.store)


async def _next_phase(name: KeyName, rotation: Rotation) -> Rotation:
    phase = PHASES[name][PHASES[name].index(rotation.phase) + 1]
    following = replace(
        rotation, generation=rotation.generation + 1, phase=phase, changed_s=_CLOCK.unix_s()
    )
    if rotation.phase == "pending" and name not in ("etcd-ca", "cluster-secret"):
        # Only now, so that no cluster secret that is being replaced has ever encrypted it.
        return replace(following, new=new_secret())
    if (name, phase) == ("ca", "distrust"):
        old = await asyncio.to_thread(derive_cluster_ca, rotation.old)
        return replace(following, replaced=(*rotation.replaced, ca_fingerprint_of(old)))
    return following


async def _do_work_of_phase(context: RotationContext, name: KeyName, rotation: Rotation) -> None:
    match name, rotation.phase:
        case "secrets" | "jobs", "issue":
            await reencrypt(context, name)
        case "secrets" | "jobs", "distrust":
            with suppress(Compacted):
                await context.store.compact((await context.store.status()).revision)
        case "cluster-secret", "issue":
            await asyncio.to_thread(_write_new_cluster_secret, context, rotation.old)


async def reencrypt(context: RotationContext, name: KeyName) -> None:
    """Encrypt all values of `secrets` or `jobs` with the key in use. Safe beside other writes."""
    if name == "secrets":
        await reencrypt_secrets(context.store, context.store.txn, context.keyring.kubernetes)
    elif context.reencrypt_jobs is not None:
        await context.reencrypt_jobs()


def _write_new_cluster_secret(context: RotationContext, old_id: str) -> None:
    """Do what `decube cluster-secret rotate` does. The server then applies and shares the file."""
    sources = context.keyring.sources
    if secret_id(sources.read().secrets[0]) == old_id:
        file = sources.secret_file
        try:
            write_secrets(file, read_secret_lines(file).after(new_secret()))
        except OSError as error:
            raise Unavailable(f"cannot write {file}: {system_reason(error)}") from error


async def _ask_nodes(context: RotationContext, name: KeyName, rotation: Rotation) -> None:
    """Annotate all Nodes, also those that are down: an agent watches its own."""
    listers, registry = context.control_plane.objects
    request = {requested_annotation(name): str(rotation.generation)}

    async def ask(node: Node) -> None:
        annotate = partial(with_annotations, annotations=request)
        try:
            await registry.update(NODES, key_of(node), annotate, WriteOptions(manager="decube"))
        except StatusError as error:
            if error.reason != "NotFound":
                raise Unavailable(f"cannot annotate a node: {error.message}") from error

    nodes = await listers.list_objects(NODES)
    unasked = [node for node in nodes if not request.items() <= annotations_of(node).items()]
    await for_each_concurrently(unasked, ask)
