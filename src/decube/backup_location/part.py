"""The routes of the cluster's location and secret, and the task that follows the location."""

from __future__ import annotations

from functools import cached_property, partial
from typing import TYPE_CHECKING, Annotated

import structlog

from decube.access.guarded_mode import ACCEPTS
from decube.access.permissions import Permission
from decube.access.users import ANONYMOUS
from decube.backup_location.keeper import LocationKeeper
from decube.backup_location.saved_secret import SavedSecret
from decube.backup_location.trial import find_directory_fault
from decube.client.routes import BACKUP_LOCATION, CLUSTER_SECRET
from decube.kit.errors import Unauthenticated
from decube.model.locations import ClusterSecrets, LocationRequest, LocationView, SavedSecretId
from decube.model.problems import Problem
from decube.serving.part import Part, Task
from decube.serving.problem_source import ProblemSource
from decube.serving.rest.access import user_of
from decube.serving.rest.asgi import Scope
from decube.serving.rest.parameters import Query
from decube.serving.rest.permissions import needs
from decube.serving.rest.routing import (
    STORE_ERRORS,
    RestRoutes,
    RestStreams,
    delete,
    get,
    post,
    put,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.backup_location.service import LocationService
    from decube.keyring.service import Keyring
    from decube.server_state import NodeState
    from decube.store.protocol import Store

Name = Annotated[str, Query("The location, as the response to `GET` names it.")]
_log = structlog.get_logger("decube.snapshots")


class LocationPart(Part):
    """Lets administrators choose where snapshots and backups go, and save the cluster secret."""

    def __init__(self, node: NodeState, store: Store, keyring: Keyring) -> None:
        self._node, self._store, self._keyring = node, store, keyring
        self._secret = SavedSecret(node, store, keyring)

    @cached_property
    def _keeper(self) -> LocationKeeper:
        return LocationKeeper(self._node, self._store, self._keyring)

    @cached_property
    def _service(self) -> LocationService:
        from decube.backup_location.service import LocationService  # noqa: PLC0415 - rare

        return LocationService(self._node, self._store, self._keyring, self._keeper, self._secret)

    def rest_routes(self, streams: RestStreams) -> RestRoutes:  # noqa: ARG002
        """Return the routes of the location and of the secret."""
        return RestRoutes(self)

    def background_tasks(self) -> Sequence[Task]:
        """Return the tasks that follow the location, and the note of a saved secret."""
        return Task("location", self._keeper.run), Task("saved-secret", self._secret.run)

    def problem_sources(self) -> Sequence[ProblemSource]:
        """Return the sources `location`, for this server's view of it, and `saved-secret`."""
        source = partial(
            ProblemSource,
            permission=Permission("get", "backuplocation"),
            admits=lambda user: user.name != ANONYMOUS.name,
        )
        return (
            source(name="location", find=self._find_problems, is_local=True),
            source(name="saved-secret", find=self._secret.find_problems),
        )

    @get(BACKUP_LOCATION, needs("get", "backuplocation"), errors=STORE_ERRORS)
    async def get_backup_location(self) -> LocationView:
        """Read where snapshots and backups go, without the credentials."""
        return await self._service.show()

    @put(
        BACKUP_LOCATION,
        needs("update", "backuplocation"),
        example={"url": "/mnt/backups"},
        errors=(409, *STORE_ERRORS),
    )
    async def set_backup_location(self, scope: Scope, body: LocationRequest) -> LocationView:
        """Set the location of all servers, after each has written, read and deleted there."""
        return await self._service.set(body, _known_user(scope))

    @delete(BACKUP_LOCATION, needs("delete", "backuplocation"), errors=(404, 409, *STORE_ERRORS))
    async def remove_backup_location(self, scope: Scope, name: Name = "") -> LocationView:
        """Stop writing to the current location, or reading an earlier one. Its files stay."""
        return await self._service.remove(name, _known_user(scope))

    @post(f"{BACKUP_LOCATION}/adopt", needs("update", "backuplocation"), errors=STORE_ERRORS)
    async def adopt_backup_location(self, scope: Scope) -> LocationView:
        """Let the snapshots and backups of this cluster's original expire like its own."""
        _known_user(scope)
        return await self._service.adopt()

    # Not `get`: a role that may read everything must not get the key to the CA.
    @post(f"{CLUSTER_SECRET}/export", needs("create", "clustersecret"))
    async def export_cluster_secret(self, scope: Scope) -> ClusterSecrets:
        """Read the cluster secret and the earlier ones, in order to save them."""
        user, secrets = _known_user(scope), self._secret.export()
        _log.warning("a user has read the cluster secret", user=user, id=secrets.ids[0])
        return secrets

    @put(
        f"{CLUSTER_SECRET}/saved",
        needs("update", "clustersecret"),
        example={"id": "5f0c1d2e"},
        errors=(409, *STORE_ERRORS),
    )
    async def confirm_saved_secret(self, scope: Scope, body: SavedSecretId) -> SavedSecretId:
        """Confirm that the current secret is saved, which ends the problem `SecretNotSaved`."""
        _known_user(scope)
        await self._secret.confirm(body.id)
        return body

    async def _find_problems(self) -> list[Problem]:
        server, record = self._node.settings.node.id, self._node.location.record
        message, step = self._keeper.error, "set it again: `decube backups location set URL`"
        url = record.current.url if record and record.current else ""
        is_directory = url.startswith("/")
        if not message and is_directory and (fault := await find_directory_fault(server, url)):
            message, step = fault.message, fault.next_step
        problem = Problem(
            kind="Location",
            resource="snapshots",
            name=server,
            severity="error",
            reason="LocationUnusable",
            message=f"server {server} cannot use the location of backups: {message}",
            next_step=step,
        )
        return [problem] if message else []


def _known_user(scope: Scope) -> str:
    """Reject strangers also on a server that is open: they would get all its later data."""
    if (name := user_of(scope).name) == ANONYMOUS.name:
        raise Unauthenticated(
            "only an administrator may do this",
            reason="guarded",
            accepts=ACCEPTS,
            hint="run this on the server's machine, or see `decube manual access`",
        )
    return name
