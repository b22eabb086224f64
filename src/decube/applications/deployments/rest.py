"""The routes of deployments. Beyond their own permission, each object needs that of its kind."""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING, Annotated, Final

from decube.access.permissions import GROUP, Permission
from decube.applications.deployments.types import (
    DEPLOYMENTS_PATH,
    ChangedWorkloads,
    Deployment,
    DeploymentRequest,
    PublicSecrets,
    RemovalRequest,
    RestartRequest,
    RollbackRequest,
    ScaleRequest,
)
from decube.applications.names import labels_of, new_object
from decube.applications.objects import PUBLIC_SECRETS_PATH
from decube.applications.projects.rest import claimant_of
from decube.applications.projects.types import Review
from decube.client.kubernetes.errors import ObjectMistyped
from decube.kit.errors import Conflict, Corrupt, DecubeError, Denied, Invalid, NotFound, TooLarge
from decube.kube.errors import StatusError
from decube.operations.types import OPERATION_ID
from decube.serving.rest.cluster_routes import Namespace, RouteCaller
from decube.serving.rest.parameters import Path, Query
from decube.serving.rest.permissions import needs
from decube.serving.rest.routing import get, post

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.applications.deployments.service import DeploymentService
    from decube.kube.errors import Reason

_PATH: Final = DEPLOYMENTS_PATH + "/{namespace}/{application}"
_SERVICE: Final = new_object("Service", "db", labels_of("shop", "db"), spec={"clusterIP": "None"})
_BODY_BYTES_MAX: Final = 32 << 20
"""The files of a project are in its Secrets."""
_REASONS: Final[tuple[tuple[type[DecubeError], Reason], ...]] = (
    (Conflict, "Conflict"),
    (Corrupt, "Conflict"),
    (Denied, "Forbidden"),
    (Invalid, "BadRequest"),
    (NotFound, "NotFound"),
    (ObjectMistyped, "BadRequest"),
    (TooLarge, "RequestEntityTooLarge"),
)

_Name = Annotated[str, Path(pattern="[-a-z0-9]{1,63}", example="shop")]
_Id = Annotated[str, Path(name="id", pattern=OPERATION_ID, example="20270108-030000-5f0c1d")]
_Wait = Annotated[bool, Query("Give an unfinished deployment a moment to change.")]
_DEPLOY: Final = needs("create", "configmaps", group="", namespace="path")
_UPDATE_VARIABLES: Final = Permission("update", "variables", GROUP)
_CHANGE: Final = needs("patch", "deployments", group="apps", namespace="path")
_REMOVE: Final = needs("delete", "configmaps", group="", namespace="path")


class DeploymentRoutes:
    """The handlers. They give up their seats, since they wait for requests of their own."""

    def __init__(self, service: DeploymentService) -> None:
        self._service = service

    @post(
        _PATH,
        _DEPLOY,
        status=201,
        errors=(404, 409),
        example={"objects": [_SERVICE]},
        body_bytes_max=_BODY_BYTES_MAX,
        seat="until-handler",
    )
    async def start_deployment(
        self, caller: RouteCaller, namespace: Namespace, application: _Name, body: DeploymentRequest
    ) -> Deployment:
        """Let the leader roll out objects as an application, with the permissions of the caller."""
        if body.variables is not None:
            caller.require(_UPDATE_VARIABLES, namespace, application)
        claimant = claimant_of(caller, namespace, application)
        with _as_status_errors():
            return await self._service.deploy(caller.user, claimant, body)

    @post(
        _PATH + "/check",
        _DEPLOY,
        errors=(404, 409),
        example={"objects": [_SERVICE]},
        body_bytes_max=_BODY_BYTES_MAX,
        seat="until-handler",
    )
    async def check_deployment(
        self, caller: RouteCaller, namespace: Namespace, application: _Name, body: DeploymentRequest
    ) -> Review:
        """Try a deployment before its images are built, and change nothing."""
        claimant = claimant_of(caller, namespace, application)
        with _as_status_errors():
            return await self._service.check(caller.user, claimant, body)

    @post(
        _PATH + "/rollback",
        _DEPLOY,
        status=201,
        errors=(404, 409),
        example={"to": 3},
        seat="until-handler",
    )
    async def start_rollback(
        self, caller: RouteCaller, namespace: Namespace, application: _Name, body: RollbackRequest
    ) -> Deployment:
        """Let the leader roll out an earlier revision, with the permissions of the caller."""
        claimant = claimant_of(caller, namespace, application)
        with _as_status_errors():
            return await self._service.roll_back(caller.user, claimant, body)

    @post(
        _PATH + "/removal",
        _REMOVE,
        status=201,
        errors=(404, 409),
        example={"volumes": False},
        seat="until-handler",
    )
    async def start_removal(
        self, caller: RouteCaller, namespace: Namespace, application: _Name, body: RemovalRequest
    ) -> Deployment:
        """Let the leader delete an application, with the permissions of the caller."""
        claimant = claimant_of(caller, namespace, application)
        with _as_status_errors():
            return await self._service.remove(caller.user, claimant, body)

    @post(
        _PATH + "/restart",
        _CHANGE,
        errors=(404, 409),
        example={"services": ["web"]},
        seat="until-handler",
    )
    async def restart_services(
        self, caller: RouteCaller, namespace: Namespace, application: _Name, body: RestartRequest
    ) -> ChangedWorkloads:
        """Restart services or replace their pods, with the permissions of the caller."""
        with _as_status_errors():
            workloads, pods = await self._service.restart(caller.user, namespace, application, body)
        return ChangedWorkloads(workloads, pods)

    @post(
        _PATH + "/scale",
        _CHANGE,
        errors=(404, 409),
        example={"replicas": {"web": 3}},
        seat="until-handler",
    )
    async def scale_services(
        self, caller: RouteCaller, namespace: Namespace, application: _Name, body: ScaleRequest
    ) -> ChangedWorkloads:
        """Change the replicas of services, with the permissions of the caller."""
        with _as_status_errors():
            changed = await self._service.scale(caller.user, namespace, application, body)
        return ChangedWorkloads(changed)

    @get(PUBLIC_SECRETS_PATH, _DEPLOY, seat="until-handler")
    async def list_application_secrets(
        self, caller: RouteCaller, namespace: Namespace, application: _Name
    ) -> PublicSecrets:
        """Return an application's Secrets without values, for a user who may only deploy."""
        with _as_status_errors():
            return await self._service.list_secrets(caller.user, namespace, application)

    @get(_PATH + "/{id}", _DEPLOY, errors=(404,), seat="until-handler")
    async def get_deployment(
        self,
        caller: RouteCaller,
        namespace: Namespace,
        application: _Name,
        deployment_id: _Id,
        *,
        wait: _Wait = False,
    ) -> Deployment:
        """Return a deployment of the caller with its progress and the causes of its failure.

        These include what only the caller may have been allowed to read, such as lines of logs.
        """
        found = await self._service.get(namespace, deployment_id, waits=wait)
        if found is None or (found.application, found.user) != (application, caller.user.name):
            raise NotFound(f"{application} has no deployment {deployment_id} of yours")
        return found


@contextmanager
def _as_status_errors() -> Iterator[None]:
    """Pass on the errors of the requests that were sent as the caller, with their hints."""
    try:
        yield
    except DecubeError as error:
        for kind, reason in _REASONS:
            if isinstance(error, kind):
                causes = [{"reason": cause}] if (cause := error.details.get("reason")) else []
                details = {"kind": "deployments", "hint": error.details.get("hint")}
                raise StatusError(reason, error.message, causes=causes, **details) from error
        raise
