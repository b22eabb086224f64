"""Knows which revisions have really run, so that nobody applies what another user has forged.

Every editor can write a revision's ConfigMap, and a rollback applies it with the permissions of
another user. So the store has the hashes of the revisions that may be applied again:

- those that the leader has rolled out;
- those of earlier releases, as they were when the cluster first recorded its applications;
- those of a backup whose namespace has trusted them, or is gone;
- the last one if its objects run as it has them, as after a client of 0.7.0.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.applications import revisions
from decube.applications.objects import Application
from decube.applications.projects.definition import DEFINITION_NAME
from decube.applications.rollout import objects_to_restore
from decube.applications.shapes import require_shapes
from decube.client.kubernetes.own_api import connect
from decube.kit.errors import Corrupt, DecubeError, NotFound, Unavailable
from decube.kube.kinds import CUSTOM_RESOURCE_DEFINITIONS
from decube.kube.metadata import labels_of
from decube.model.reserved_keys import REVISION_DIGESTS_PREFIX
from decube.store.table import StoredRow, Table

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence
    from pathlib import Path

    from decube.applications.revisions import Revision
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object
    from decube.store.protocol import Store

REVISION_DIGESTS: Final = Table(REVISION_DIGESTS_PREFIX, tuple[str, ...], "digests of revisions")
_DIGESTS_MAX: Final = 100
"""Far more than the history has, since a restore can bring back older revisions."""


class TrustedRevisions:
    """The hashes of all applications. All methods raise `DecubeError`."""

    def __init__(self, store: Store, kubeconfig: Path) -> None:
        self._store, self._kubeconfig = store, kubeconfig

    async def find(self, history: Sequence[Revision]) -> set[str]:
        """Return the hashes of an application's trusted revisions, and store those that are new."""
        if (last := revisions.last_deployed(history)) is None:
            return set()
        row = REVISION_DIGESTS.row(_name_of(last))
        stored = await row.read_even_damaged(self._store)
        is_known = isinstance(stored, StoredRow)
        digests = stored.value if isinstance(stored, StoredRow) else ()
        if last.digest() in digests:
            return set(digests)
        with connect(self._kubeconfig) as admin:
            new = [] if is_known else await _from_before_adoption(admin, history)
            if last not in new and await _is_running(admin, last):
                new.append(last)
        return set(await self.add(*new) if new else digests)

    async def add(self, *trusted: Revision) -> tuple[str, ...]:
        """Trust revisions of one application, and return all of its hashes."""
        new = tuple(dict.fromkeys(revision.digest() for revision in trusted))

        def with_new(old: tuple[str, ...]) -> tuple[str, ...]:
            return (*(digest for digest in old if digest not in new), *new)[-_DIGESTS_MAX:]

        row = REVISION_DIGESTS.row(_name_of(trusted[0]))
        return await row.update(self._store, with_new, default=(), repairs=True)

    async def add_restored(self, saved: Object, restored: Object, source: str | None) -> None:
        """Trust an object of a backup if it is a revision that was trusted in its `source`.

        A restore can change its references to images. A namespace that is gone is None.
        """
        if saved["kind"] != "ConfigMap" or not labels_of(saved).keys() >= revisions.LABELS:
            return
        with suppress(Corrupt):  # A rollback reports that.
            revision = revisions.decode_revision(saved)
            row = REVISION_DIGESTS.row(f"{source}/{revision.application}")
            is_trusted = source is None or revision.digest() in (await row.get(self._store) or ())
            if is_trusted and revision.state == "deployed":
                await self.add(revisions.decode_revision(restored))

    async def delete_orphans(self, find_namespace_uid: Callable[[str], Awaitable[str]]) -> None:
        """Delete the hashes of the namespaces that are gone."""
        for name in (await REVISION_DIGESTS.list(self._store)).rows:
            if not await find_namespace_uid(name.partition("/")[0]):
                await REVISION_DIGESTS.row(name).delete(self._store)


def _name_of(revision: Revision) -> str:
    return f"{revision.namespace}/{revision.application}"


async def _from_before_adoption(
    admin: KubernetesClient, history: Sequence[Revision]
) -> list[Revision]:
    """Return the revisions that are no newer than the definition of `Application`."""
    deployed = [revision for revision in history if revision.state == "deployed"]
    try:
        definition = await admin.get(CUSTOM_RESOURCE_DEFINITIONS, "", DEFINITION_NAME)
    except NotFound:
        return deployed
    adopted_at = definition["metadata"]["creationTimestamp"]
    return [revision for revision in deployed if revision.created_at <= adopted_at]


async def _is_running(admin: KubernetesClient, revision: Revision) -> bool:
    """Return whether a return to a revision would change nothing. It only makes dry runs."""
    application = Application(admin, revision.namespace, revision.application)
    try:
        revisions.require_intact(revision)
        require_shapes(revision.objects)
        objects = [obj for obj in revision.objects if obj["kind"] != "Secret"]
        claims = await application.read(["PersistentVolumeClaim"])
        changes = await application.validate(objects_to_restore(objects, claims))
    except Unavailable:
        raise
    except DecubeError:
        return False
    return set(changes.values()) <= {"unchanged"}
