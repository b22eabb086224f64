"""The history of an application: a ConfigMap for each deployment, with its objects.

A revision only names its Secrets, which are immutable and stay as long as it does. So whoever may
view a namespace can read the history. An unfinished revision is also the application's lock: its
name can be created only once, and it counts while the leader renews it.
"""

from __future__ import annotations

import hashlib
from contextlib import suppress
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final, Literal

import msgspec

from decube.applications.names import (
    APPLICATION_LABEL,
    labels_of,
    new_object,
    reference_of,
    selector_of,
)
from decube.applications.objects import require_well_formed
from decube.applications.origin import Origin
from decube.client.kubernetes.resource import Resource
from decube.kit.clock import SystemClock
from decube.kit.errors import AlreadyExists, Conflict, Corrupt, Invalid, NotFound

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object

RENEWAL_S: Final = 10
_LOCK_S: Final = 45
_KEPT: Final = 10
_LABEL: Final = "decube.io/application-revision"
LABELS: Final = frozenset((_LABEL, APPLICATION_LABEL))
"""Each ConfigMap of a revision has them."""
_CONFIG_MAPS: Final = Resource("v1", "configmaps")
State = Literal["deploying", "deployed", "failed", "interrupted"]


class Revision(msgspec.Struct):
    """One deployment. `flags` are the options that later deployments keep.

    The server writes the authenticated `user`. Clients of 0.7.0 write neither that nor `operation`.
    """

    application: str
    namespace: str
    objects: list[dict[str, Any]]
    flags: dict[str, Any] = {}
    note: str = ""
    number: int = 0
    user: str = ""
    state: State = "deploying"
    updated: datetime = msgspec.field(default_factory=lambda: SystemClock().now())
    operation: str = ""
    """The id of the operation that rolls it out."""
    origin: Origin | None = None
    """Its files and its project, unless a client of 0.7.0 wrote it."""
    commit: str = ""
    """That of Git, with `-dirty` after it if the project had uncommitted changes."""
    files: tuple[str, ...] = ()
    """The names of its Compose files."""
    files_secret: str = ""
    """The Secret with their text, which can have passwords."""
    resource_version: str = ""
    """That of its ConfigMap when it was read. It is not stored."""
    is_copied: bool = False
    """Whether it was deployed in another namespace, and a restore has copied it. Not stored."""
    created_at: str = ""
    """The `creationTimestamp` of its ConfigMap, which no user can choose. Not stored."""

    @property
    def name(self) -> str:
        """The name of its ConfigMap."""
        return _name_of(self.application, self.number)

    def digest(self) -> str:
        """Return the hash of its objects."""
        return hashlib.sha256(msgspec.json.encode(self.objects, order="sorted")).hexdigest()


async def read_revisions(api: KubernetesClient, namespace: str, name: str = "") -> list[Revision]:
    """Return the revisions of one or all applications, the oldest first. Raises `DecubeError`."""
    selector = f"{_LABEL},{APPLICATION_LABEL}" + (f"={name}" if name else "")
    stored, _ = await api.list(_CONFIG_MAPS, {"labelSelector": selector}, namespace)
    revisions = []
    for config_map in stored:
        try:
            revisions.append(decode_revision(config_map))
        except Corrupt:
            if name:  # One namespace must not break the list of all.
                raise
    return sorted(revisions, key=lambda revision: revision.number)


async def read_revision(api: KubernetesClient, namespace: str, name: str, number: int) -> Revision:
    """Return one revision. Raises `NotFound`, `Corrupt` and other `DecubeError`s."""
    return decode_revision(await api.get(_CONFIG_MAPS, namespace, _name_of(name, number)))


async def has_successor(api: KubernetesClient, revision: Revision) -> bool:
    """Return whether another deployment has begun since. Raises `DecubeError`."""
    selector = f"{selector_of(revision.application)},{_LABEL}>{revision.number}"
    return bool((await api.list(_CONFIG_MAPS, {"labelSelector": selector}, revision.namespace))[0])


def decode_revision(config_map: Mapping[str, Any]) -> Revision:
    """Return the revision in a ConfigMap, `interrupted` if its lock is over. Raises `Corrupt`."""
    metadata = config_map["metadata"]
    name, namespace = metadata["name"], metadata["namespace"]
    try:
        revision = msgspec.json.decode(config_map["data"]["revision"], type=Revision)
        age_s = SystemClock().unix_s() - revision.updated.timestamp()
        application = metadata["labels"][APPLICATION_LABEL]
    except (KeyError, ValueError, OverflowError, RecursionError) as error:
        raise Corrupt(
            f"the ConfigMap {name} is not a revision: {error}",
            hint=f"`decube delete configmap {name} -n {namespace}` removes it",
        ) from error
    revision.is_copied = revision.namespace != namespace
    # The content is the user's, and must not direct a command to another namespace.
    revision.namespace, revision.application = namespace, application
    revision.resource_version = metadata.get("resourceVersion", "")
    revision.created_at = metadata.get("creationTimestamp", "")
    if revision.state == "deploying" and age_s > _LOCK_S:
        revision.state = "interrupted"
    return revision


def last_deployed(history: Sequence[Revision]) -> Revision | None:
    """Return the newest revision that has worked."""
    return next((revision for revision in reversed(history) if revision.state == "deployed"), None)


def rollback_target(history: Sequence[Revision], number: int | None) -> Revision:
    """Return a revision that has worked, by default the previous one. Raises `NotFound`."""
    deployed = [revision for revision in history if revision.state == "deployed"]
    if number is not None:
        candidates = [revision for revision in deployed if revision.number == number]
    else:
        # An interrupted deployment has left a mixture, of which the last good one is the previous.
        candidates = deployed if history[-1].state == "interrupted" else deployed[:-1]
    if not candidates:
        which = "no earlier revision" if number is None else f"no revision {number}"
        hint = "`decube apps status` lists the revisions"
        raise NotFound(f"{history[-1].application} has {which} that has worked", hint=hint)
    return candidates[-1]


def require_intact(revision: Revision) -> None:
    """Raise `Corrupt` unless a revision can run. One without objects would delete all."""
    with suppress(Invalid):
        require_well_formed(revision.application, revision.objects)
        if revision.objects:
            return
    raise Corrupt(f"the objects of revision {revision.number} are damaged")


def without_secret_data(objects: Sequence[Object]) -> list[Object]:
    """Return objects as a revision stores them: Secrets without their data and their salt."""
    return [
        new_object("Secret", obj["metadata"]["name"], obj["metadata"]["labels"], immutable=True)
        if obj["kind"] == "Secret"
        else obj
        for obj in objects
    ]


def require_unlocked(history: Sequence[Revision]) -> None:
    """Raise `Conflict` while another deployment runs."""
    if history and history[-1].state == "deploying":
        raise locked_error(history[-1])


def locked_error(revision: Revision) -> Conflict:
    """Return the error about an unfinished revision."""
    hint = f"wait for it; if it was killed, try again in {_LOCK_S} s"
    if revision.operation:
        operation = f"{revision.operation} -n {revision.namespace}"
        hint = f"`decube status operations wait {operation}` waits for it, and `cancel` ends it"
    return Conflict(f"another command is deploying {revision.application}", hint=hint)


async def create(api: KubernetesClient, revision: Revision) -> None:
    """Store a revision, which takes the lock. Raises `Conflict` if another one has its number."""
    revision.updated = SystemClock().now()
    try:
        await api.create(_CONFIG_MAPS, revision.namespace, _config_map(revision))
    except AlreadyExists as error:
        message = f"another command is deploying {revision.application}"
        raise Conflict(message, hint="wait for it, and try again") from error


async def save(api: KubernetesClient, revision: Revision, state: State) -> None:
    """Store the state of a revision, which renews its lock. Raises `Conflict` if it has changed."""
    revision.state, revision.updated = state, SystemClock().now()
    await update(api, revision)


async def update(api: KubernetesClient, revision: Revision) -> None:
    """Store the fields of a revision, and keep its time. Raises `Conflict` if it has changed."""
    patch = _config_map(revision)
    patch["metadata"]["resourceVersion"] = revision.resource_version
    stored = await api.patch(_CONFIG_MAPS, revision.namespace, revision.name, patch)
    revision.resource_version = stored["metadata"]["resourceVersion"]


async def delete(api: KubernetesClient, revision: Revision) -> None:
    """Remove a revision from the history. Raises `Conflict` if it has changed."""
    options = {"preconditions": {"resourceVersion": revision.resource_version}}
    with suppress(NotFound):
        await api.delete(_CONFIG_MAPS, revision.namespace, revision.name, options)


async def trim(api: KubernetesClient, history: Sequence[Revision]) -> set[str]:
    """Delete old revisions, and return the references of the Secrets that the others need.

    Failures are counted apart, so that they never displace what a rollback needs.
    """
    deployed = [revision for revision in history if revision.state == "deployed"][-_KEPT:]
    kept = {revision.number for revision in (*deployed, *history[-_KEPT:])}
    for revision in history:
        if revision.number not in kept:
            with suppress(Conflict):  # The next deployment looks at it again.
                await delete(api, revision)
    objects = (obj for revision in deployed for obj in revision.objects)
    files = {f"secret/{revision.files_secret}" for revision in history if revision.number in kept}
    return files | {reference_of(obj) for obj in objects if obj["kind"] == "Secret"}


def _config_map(revision: Revision) -> Object:
    labels = labels_of(revision.application) | {_LABEL: str(revision.number)}
    fields = msgspec.structs.asdict(revision)
    del fields["resource_version"], fields["is_copied"], fields["created_at"]
    data = {"revision": msgspec.json.encode(fields).decode()}
    return {"metadata": {"name": revision.name, "labels": labels}, "data": data}


def _name_of(application: str, number: int) -> str:
    return f"{application}.revision-{number}"
