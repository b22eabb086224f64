"""The history of an application: a ConfigMap for each deployment, with its objects.

A revision only names its Secrets, which are immutable and stay as long as it does. So whoever may
view a namespace can read the history. An unfinished revision is also the application's lock: its
name can be created only once, and it counts while its command renews it.
"""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final, Literal

import msgspec

from decube.applications.names import APPLICATION_LABEL, labels_of, new_object, reference_of
from decube.client.kubernetes.resource import Resource
from decube.kit.clock import SystemClock
from decube.kit.errors import AlreadyExists, Conflict, Corrupt, NotFound

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object

RENEWAL_S: Final = 10
_LOCK_S: Final = 45
_KEPT: Final = 10
_LABEL: Final = "decube.io/application-revision"
_CONFIG_MAPS: Final = Resource("v1", "configmaps")
State = Literal["deploying", "deployed", "failed", "interrupted"]


class Revision(msgspec.Struct):
    """One deployment. `flags` are the options that later deployments keep."""

    application: str
    namespace: str
    objects: list[dict[str, Any]]
    flags: dict[str, Any] = {}
    note: str = ""
    number: int = 0
    state: State = "deploying"
    updated: datetime = msgspec.field(default_factory=lambda: SystemClock().now())

    @property
    def name(self) -> str:
        """The name of its ConfigMap."""
        return f"{self.application}.revision-{self.number}"


async def read_revisions(api: KubernetesClient, namespace: str, name: str = "") -> list[Revision]:
    """Return the revisions of one or all applications, the oldest first. Raises `DecubeError`."""
    selector = f"{_LABEL},{APPLICATION_LABEL}" + (f"={name}" if name else "")
    stored, _ = await api.list(_CONFIG_MAPS, {"labelSelector": selector}, namespace)
    revisions = []
    for config_map in stored:
        metadata = config_map["metadata"]
        try:
            revision = msgspec.json.decode(config_map["data"]["revision"], type=Revision)
        except (KeyError, msgspec.DecodeError) as error:
            if not name:
                continue  # one namespace must not break the list of all
            raise Corrupt(
                f"the ConfigMap {metadata['name']} is not a revision: {error}",
                hint=f"`decube delete configmap {metadata['name']} -n {namespace}` removes it",
            ) from error
        # The content is the user's, and must not direct a command to another namespace.
        revision.namespace = metadata["namespace"]
        revision.application = metadata["labels"][APPLICATION_LABEL]
        age_s = SystemClock().unix_s() - revision.updated.timestamp()
        if revision.state == "deploying" and age_s > _LOCK_S:
            revision.state = "interrupted"
        revisions.append(revision)
    return sorted(revisions, key=lambda revision: revision.number)


def last_deployed(history: Sequence[Revision]) -> Revision | None:
    """Return the newest revision that has worked."""
    return next((revision for revision in reversed(history) if revision.state == "deployed"), None)


def without_secret_data(objects: Sequence[Object]) -> list[Object]:
    """Return objects as a revision stores them: Secrets without their data and their salt."""
    return [
        new_object("Secret", obj["metadata"]["name"], obj["metadata"]["labels"], immutable=True)
        if obj["kind"] == "Secret"
        else obj
        for obj in objects
    ]


def require_unlocked(history: Sequence[Revision]) -> None:
    """Raise `Conflict` while another command deploys."""
    if history and history[-1].state == "deploying":
        raise _locked(history[-1])


async def begin(api: KubernetesClient, revision: Revision, history: Sequence[Revision]) -> None:
    """Store a revision as the next one. Raises `Conflict` while another command deploys."""
    require_unlocked(history)
    revision.number = history[-1].number + 1 if history else 1
    try:
        await api.create(_CONFIG_MAPS, revision.namespace, _config_map(revision))
    except AlreadyExists as error:
        raise _locked(revision) from error


async def save(api: KubernetesClient, revision: Revision, state: State) -> None:
    """Store the state of a revision, which also renews its lock."""
    revision.state = state
    await api.patch(_CONFIG_MAPS, revision.namespace, revision.name, _config_map(revision))


async def delete(api: KubernetesClient, revision: Revision) -> None:
    """Remove a revision from the history."""
    with suppress(NotFound):
        await api.delete(_CONFIG_MAPS, revision.namespace, revision.name)


async def trim(api: KubernetesClient, history: Sequence[Revision]) -> set[str]:
    """Delete old revisions, and return the references of the Secrets that the others need.

    Failures are counted apart, so that they never displace what a rollback needs.
    """
    deployed = [revision for revision in history if revision.state == "deployed"][-_KEPT:]
    kept = {revision.number for revision in (*deployed, *history[-_KEPT:])}
    for revision in history:
        if revision.number not in kept:
            await delete(api, revision)
    objects = (obj for revision in deployed for obj in revision.objects)
    return {reference_of(obj) for obj in objects if obj["kind"] == "Secret"}


def _config_map(revision: Revision) -> Object:
    revision.updated = SystemClock().now()
    labels = labels_of(revision.application) | {_LABEL: str(revision.number)}
    data = {"revision": msgspec.json.encode(revision).decode()}
    return {"metadata": {"name": revision.name, "labels": labels}, "data": data}


def _locked(revision: Revision) -> Conflict:
    return Conflict(
        f"another command is deploying {revision.application}",
        hint=f"wait for it; if it was killed, try again in {_LOCK_S} s",
    )
