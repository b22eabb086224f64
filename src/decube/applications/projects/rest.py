"""The routes of projects. They give up their seats, since they wait for requests of their own."""

from __future__ import annotations

from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Annotated, Final

from decube.access.permissions import Permission
from decube.applications.objects import require_well_formed
from decube.applications.projects.conflicts import Claimant
from decube.applications.projects.definition import GROUP
from decube.applications.projects.types import (
    PROJECTS_PATH,
    Location,
    Lookup,
    Review,
    ReviewRequest,
)
from decube.kit.errors import Conflict, Invalid
from decube.kube.errors import StatusError
from decube.serving.rest.cluster_routes import Namespace, RouteCaller
from decube.serving.rest.parameters import Path
from decube.serving.rest.permissions import authorized_by_handler, needs
from decube.serving.rest.routing import post

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.applications.projects.service import ProjectService

_PATH: Final = PROJECTS_PATH + "/{namespace}/{application}"
_BODY_BYTES_MAX: Final = 4 << 20
_GET_APPLICATIONS: Final = Permission("get", "applications", GROUP)
_LIST_REVISIONS: Final = Permission("list", "configmaps", "")
_Name = Annotated[str, Path(pattern="[-a-z0-9]{1,63}", example="shop")]


class ProjectRoutes:
    """The handlers for the commands of applications."""

    def __init__(self, service: ProjectService) -> None:
        self._service = service

    @post(
        PROJECTS_PATH + "/lookup",
        authorized_by_handler(
            "`get applications.apps.decube.io` or `list configmaps` in the application's namespace"
        ),
        errors=(409,),
        example={"name": "shop", "environment": "staging"},
        seat="until-handler",
    )
    async def locate_application(self, caller: RouteCaller, body: Lookup) -> Location:
        """Return the namespace of an application, and what its next deployment keeps."""
        with _as_status_errors():
            location = await self._service.locate(body, partial(_may_see, caller))
        if not _may_see(caller, location.namespace):
            caller.require(_LIST_REVISIONS, location.namespace)
        return location

    @post(
        _PATH + "/review",
        needs("patch", "services", group="", namespace="path"),
        errors=(409,),
        example={"objects": []},
        body_bytes_max=_BODY_BYTES_MAX,
        seat="until-handler",
    )
    async def review_deployment(
        self, caller: RouteCaller, namespace: Namespace, application: _Name, body: ReviewRequest
    ) -> Review:
        """Return what a deployment needs consent for, unless others have its domains or ports."""
        require_well_formed(application, body.objects)
        claimant = claimant_of(caller, namespace, application)
        with _as_status_errors():
            try:
                return await self._service.review(claimant, body.objects, body.origin)
            except (AttributeError, KeyError, TypeError) as error:  # No dry run has checked them.
                raise Invalid("a Service or an Ingress is malformed", field="objects") from error


def claimant_of(caller: RouteCaller, namespace: str, application: str) -> Claimant:
    """Return an application, for checks whose errors name only what the caller may see."""
    return Claimant(namespace, application, partial(_may_see, caller))


def _may_see(caller: RouteCaller, namespace: str) -> bool:
    """Return whether a user may know the applications of a namespace, or with "" of all."""
    return any(caller.is_allowed(p, namespace) for p in (_GET_APPLICATIONS, _LIST_REVISIONS))


@contextmanager
def _as_status_errors() -> Iterator[None]:
    try:
        yield
    except Conflict as error:
        raise StatusError("Conflict", error.message, hint=error.details.get("hint")) from error
