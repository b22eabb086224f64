"""The routes of variables. Their permission is their own, so that a role needs none for Secrets."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final

from decube.applications.variables.types import (
    TOTAL_BYTES_MAX,
    VARIABLES_PATH,
    ChangedVariables,
    StoredVariables,
    VariableChanges,
)
from decube.serving.rest.cluster_routes import Namespace, RouteCaller
from decube.serving.rest.parameters import Path, Query
from decube.serving.rest.permissions import needs
from decube.serving.rest.routing import get, post

if TYPE_CHECKING:
    from decube.applications.variables.service import VariableService

_PATH: Final = VARIABLES_PATH + "/{namespace}/{name}"
_Name = Annotated[str, Path("The application.", pattern="[-a-z0-9]{1,63}", example="shop")]
_Revision = Annotated[int, Query("The revision of `deployed`; 0 means the running one.")]


class VariableRoutes:
    """The handlers give up their seats, since they wait for requests of their own."""

    def __init__(self, service: VariableService) -> None:
        self._service = service

    @get(
        _PATH,
        needs("get", "variables", name="name", namespace="path"),
        errors=(404, 409),
        seat="until-handler",
    )
    async def get_variables(
        self, caller: RouteCaller, namespace: Namespace, name: _Name, *, revision: _Revision = 0
    ) -> StoredVariables:
        """Return the variables of an application, with their values."""
        return await self._service.read(namespace, name, caller.user.name, revision)

    @post(
        _PATH,
        needs("update", "variables", name="name", namespace="path"),
        errors=(404, 409),
        example={"variables": {"LOG_LEVEL": {"value": "info"}}, "generate": ["PASSWORD"]},
        body_bytes_max=4 * TOTAL_BYTES_MAX,
        seat="until-handler",
    )
    async def change_variables(
        self, caller: RouteCaller, namespace: Namespace, name: _Name, body: VariableChanges
    ) -> ChangedVariables:
        """Set, generate or unset variables, for the application's next deployment."""
        return await self._service.change(namespace, name, caller.user.name, body)
