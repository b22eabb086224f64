"""Decides what each node does for a backup, and names what cannot be saved. Pure."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

import msgspec

from decube.backups import annotations as names
from decube.backups.protocol import Hook, VolumeSource, relative_path
from decube.backups.types import Volume
from decube.backups.writers import claims_written_by, volumes_written_by
from decube.kit.durations import parse_duration
from decube.kit.errors import Invalid
from decube.kube.databases.instances import database_of, is_primary
from decube.kube.local_volumes import (
    VolumeDirectoryState,
    is_local_path_volume,
    node_name_of_local_volume,
    volume_directory_state,
)
from decube.kube.metadata import annotations_of, name_of, uid_of
from decube.kube.pods import all_containers, is_terminal, pvc_name_of_pod_volume
from decube.kube.volumes import storage_class_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from decube.kube.api import PersistentVolume, PersistentVolumeClaim, Pod

_TIMEOUT: Final = "10m"
_PAUSE_LIMIT: Final = "1h"
_DURATION_S_MAX: Final = 24 * 3600
_SOURCES: Final = ("csi", "nfs", "hostPath", "local")


@dataclass
class BackupPlan:
    """The work by node. `volumes` has all claims; those in `sources` are failed until saved.

    `unsupported` are the `errors` about kinds of volumes that no backup saves.
    """

    volumes: dict[str, Volume] = field(default_factory=dict)
    sources: defaultdict[str, list[VolumeSource]] = field(default_factory=lambda: defaultdict(list))
    hooks: defaultdict[str, list[Hook]] = field(default_factory=lambda: defaultdict(list))
    errors: list[str] = field(default_factory=list)
    unsupported: list[str] = field(default_factory=list)


def needs_no_backup(claim: PersistentVolumeClaim) -> bool:
    """Return whether a claim is excluded, ends with its pod, or is a database's standby."""
    if database_of(claim) and not is_primary(claim):
        return True
    owners = claim["metadata"].get("ownerReferences") or ()
    is_ephemeral = any(
        owner["kind"] == "Pod" and name_of(claim).startswith(f"{owner['name']}-")
        for owner in owners
    )
    return is_ephemeral or annotations_of(claim).get(names.EXCLUDE) == "true"


def claims_excluded_by(pods: Iterable[Pod]) -> set[str]:
    """Return the claims that pods of a namespace exclude, and that no other pod still needs."""
    excluded, needed = set[str](), set[str]()
    for pod in pods:
        listed = _words(annotations_of(pod).get(names.EXCLUDE_VOLUMES, ""))
        for volume, claim in _claims_of(pod).items():
            if volume in listed or claim in listed:
                excluded.add(claim)
            elif not is_terminal(pod):
                needed.add(claim)
    return excluded - needed


def plan_backup(
    claims: Sequence[PersistentVolumeClaim],
    volumes: Mapping[str, PersistentVolume],
    pods: Sequence[Pod],
) -> BackupPlan:
    """Plan the backup of a namespace's claims. `volumes` are by name."""
    plan, directories, invalid = BackupPlan(), dict[str, str](), dict[str, str]()
    excluded, limits = claims_excluded_by(pods), list[tuple[set[str], float]]()
    for pod in pods:
        if is_terminal(pod) or not (node := pod["spec"].get("nodeName")):
            continue
        plan.errors += (skipped := _skipped_inline_volumes(pod))
        plan.unsupported += skipped
        try:
            hook, own_directories = _parse_annotations(pod)
            limits += [(claims_written_by(pod), s) for s in _freeze_limits_s(annotations_of(pod))]
        except Invalid as error:
            plan.errors.append(f"pod {name_of(pod)}: {error.message}")
            invalid |= dict.fromkeys(_claims_of(pod).values(), name_of(pod))
            continue
        directories |= own_directories
        if hook.before or hook.after:
            plan.hooks[node].append(hook)
    for claim in claims:
        name, volume = name_of(claim), volumes.get(claim["spec"].get("volumeName", ""))
        if needs_no_backup(claim) or name in excluded:
            plan.volumes[name] = Volume(name=name, state="Excluded")
        elif name in invalid:
            message = f"pod {invalid[name]} has an invalid annotation"
            plan.volumes[name] = Volume(name=name, state="Failed", message=message)
        elif settled := _without_files_to_save(claim, volume):
            plan.volumes[name] = settled
        elif volume is not None:
            limits_s = [limit_s for written, limit_s in limits if name in written]
            _add_source(plan, claim, volume, directories.get(name, ""), limits_s)
    _fail_databases_without_primary(plan, claims)
    return plan


def _fail_databases_without_primary(
    plan: BackupPlan, claims: Sequence[PersistentVolumeClaim]
) -> None:
    """Say so if all instances of a database count as standbys, which no backup saves."""
    with_primary = {database_of(claim) for claim in claims if is_primary(claim)}
    for claim in claims:
        if database_of(claim) not in (*with_primary, ""):
            name, message = name_of(claim), "its database has no primary at the moment"
            plan.volumes[name] = Volume(name=name, state="Failed", message=message)


def _add_source(
    plan: BackupPlan,
    claim: PersistentVolumeClaim,
    volume: PersistentVolume,
    directory: str,
    limits_of_pods_s: list[float],
) -> None:
    name, node = name_of(claim), node_name_of_local_volume(volume)
    try:
        limit_s = min([*limits_of_pods_s, *_freeze_limits_s(annotations_of(claim))], default=0.0)
    except Invalid as error:
        plan.volumes[name] = Volume(name=name, state="Failed", message=error.message)
        return
    plan.sources[node].append(VolumeSource(name, name_of(volume), directory, freeze_s_max=limit_s))
    plan.volumes[name] = Volume(
        name=name,
        state="Failed",
        message=f"node {node} has not saved it",
        node=node,
        storage_class=storage_class_of(claim),
    )


def _freeze_limits_s(annotations: Mapping[str, str]) -> list[float]:
    text = annotations.get(names.FREEZE_LIMIT)
    return [] if text is None else [_duration_s(names.FREEZE_LIMIT, text)]


def _without_files_to_save(
    claim: PersistentVolumeClaim, volume: PersistentVolume | None
) -> Volume | None:
    name = name_of(claim)
    owner = (volume["spec"].get("claimRef") or {}).get("uid") if volume else None
    # Anybody can name any volume in a claim. Only the volume's reference proves that it is bound.
    if volume is None or owner != uid_of(claim):
        if claim["spec"].get("volumeName"):
            message = "it is not bound to its volume"
            if names.RESTORE in annotations_of(claim):
                message += ": repeat its restore, or delete the claim"
            return Volume(name=name, state="Failed", message=message)
        return Volume(name=name, state="Empty")
    if not is_local_path_volume(volume):
        kind = next((source for source in _SOURCES if source in volume["spec"]), "other")
        message = (
            f"it is a {kind} volume, not a built-in local one: exclude it with {names.EXCLUDE}"
        )
        return Volume(name=name, state="Skipped", message=message)
    if volume_directory_state(volume) == VolumeDirectoryState.PENDING:
        return Volume(name=name, state="Empty")
    return None


def _skipped_inline_volumes(pod: Pod) -> list[str]:
    excluded = _words(annotations_of(pod).get(names.EXCLUDE_VOLUMES, ""))
    written = volumes_written_by(pod)
    return [
        f"pod {name_of(pod)}: its {kind} volume {volume['name']} is skipped: exclude it with "
        f"{names.EXCLUDE_VOLUMES}"
        for volume in pod["spec"].get("volumes", ())
        if volume["name"] in written and volume["name"] not in excluded
        if not (volume.get("csi") or volume.get("nfs") or {}).get("readOnly")
        for kind in _SOURCES
        if kind in volume
    ]


def _parse_annotations(pod: Pod) -> tuple[Hook, dict[str, str]]:
    """Return the hook of a pod, and the directories that stand for its claims."""
    values, claims = annotations_of(pod), _claims_of(pod)
    for name in filter(names.is_backup_annotation, values):
        if name not in names.OF_PODS:
            raise Invalid(f"{name} is no annotation of pods; see `decube manual backup-reference`")
    container = values.get(names.CONTAINER) or pod["spec"]["containers"][0]["name"]
    if container not in {entry["name"] for entry in all_containers(pod["spec"])}:
        raise Invalid(f"{names.CONTAINER}: it has no container {container[:100]}")
    directories = {}
    for word in _words(values.get(names.FROM, "")):
        volume, _, directory = word.partition("/")
        if (claim := claims.get(volume, volume)) not in claims.values() or not directory:
            known = ", ".join(sorted(claims.values())) or "none"
            raise Invalid(f"{names.FROM} must be VOLUME/DIRECTORY; its claims are: {known}")
        directories[claim] = relative_path(directory)
    hook = Hook(
        pod=name_of(pod),
        pod_uid=uid_of(pod),
        container=container,
        before=_command(names.BEFORE, values),
        after=_command(names.AFTER, values),
        timeout_s=_duration_s(names.TIMEOUT, values.get(names.TIMEOUT, _TIMEOUT)),
        pause_s_max=_duration_s(names.PAUSE_LIMIT, values.get(names.PAUSE_LIMIT, _PAUSE_LIMIT)),
        claims=tuple(claims.values()),
    )
    return hook, directories


def _command(name: str, values: Mapping[str, str]) -> tuple[str, ...]:
    """Return a JSON array as it is, and a script with a shell that stops at the first error."""
    text = values.get(name, "").strip()
    if not text.replace(" ", "").replace("\n", "").startswith('["') or text.startswith('[ "$'):
        return ("sh", "-ec", text) if text else ()
    try:
        return msgspec.json.decode(text, type=tuple[str, ...])
    except ValueError as error:
        raise Invalid(f"{name} is no JSON array of strings: {error}") from error


def _duration_s(name: str, text: str) -> float:
    try:
        seconds = parse_duration(text).seconds
    except Invalid, ValueError:
        seconds = 0
    if not 1 <= seconds <= _DURATION_S_MAX:
        raise Invalid(f"{name} must be a duration from 1s to 24h, such as 30m")
    return seconds


def _claims_of(pod: Pod) -> dict[str, str]:
    return {
        volume["name"]: claim
        for volume in pod["spec"].get("volumes", ())
        if (claim := pvc_name_of_pod_volume(pod, volume))
    }


def _words(text: str) -> list[str]:
    return [word.strip() for word in text.split(",") if word.strip()]
