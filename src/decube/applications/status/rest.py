"""The routes of the status of applications. Whoever may read the revisions may read it."""

from __future__ import annotations

from functools import cache, partial
from typing import TYPE_CHECKING, Annotated, Final

from decube.access.permissions import Permission
from decube.access.users import ANONYMOUS
from decube.applications.status.types import (
    APPLICATIONS_PATH,
    ApplicationStatus,
    ApplicationStatusList,
)
from decube.kube.errors import StatusError
from decube.serving.rest.cluster_routes import Namespace, RouteCaller
from decube.serving.rest.parameters import Path
from decube.serving.rest.permissions import needs
from decube.serving.rest.routing import get

if TYPE_CHECKING:
    from decube.applications.status.reader import StatusReader

_MAY_READ: Final = needs("list", "configmaps", group="", namespace="path")
_MAY_LIST_ALL: Final = needs("list", "configmaps", group="").unless(
    "a known user; it shows what the user may read", lambda user, _: user.name != ANONYMOUS.name
)
_LIST_NODES: Final = Permission("list", "nodes", group="")
_Name = Annotated[str, Path(pattern="[-a-z0-9]{1,63}", example="shop")]


class ApplicationStatusRoutes:
    """The handlers for commands and for the web page."""

    def __init__(self, reader: StatusReader) -> None:
        self._reader = reader

    @get(APPLICATIONS_PATH, _MAY_LIST_ALL)
    async def list_applications(self, caller: RouteCaller) -> ApplicationStatusList:
        """List the applications of the namespaces that the user may see."""
        may_read = cache(partial(caller.is_allowed, _MAY_READ.permission))
        found = await self._reader.read("", lambda namespace, _: may_read(namespace))
        return ApplicationStatusList(applications=[evaluation.status for evaluation in found])

    @get(APPLICATIONS_PATH + "/{namespace}", _MAY_READ)
    async def list_applications_of_namespace(self, namespace: Namespace) -> ApplicationStatusList:
        """List the applications of one namespace."""
        found = await self._reader.read(namespace, lambda _namespace, _name: True)
        return ApplicationStatusList(applications=[evaluation.status for evaluation in found])

    @get(APPLICATIONS_PATH + "/{namespace}/{name}", _MAY_READ, errors=(404,))
    async def get_application_status(
        self, caller: RouteCaller, namespace: Namespace, name: _Name
    ) -> ApplicationStatus:
        """Return an application's services and revisions, and whether it survives a machine."""
        names_all = caller.is_allowed(_LIST_NODES, "")
        if found := await self._reader.read_one(namespace, name, names_all_machines=names_all):
            return found
        message = f"there is no application {name} in the namespace {namespace}"
        raise StatusError("NotFound", message, kind="applications", name=name)
