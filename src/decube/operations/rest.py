"""The routes of long operations. `service` authorizes each one by its kind."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final

from decube.access.users import ANONYMOUS
from decube.model.operations import OPERATIONS_PATH, OperationStatus, OperationStatusList
from decube.operations.service import LIMIT_DEFAULT, LIMIT_MAX, OperationQuery
from decube.serving.rest.cluster_routes import RouteCaller
from decube.serving.rest.parameters import Path, Query
from decube.serving.rest.permissions import authorized_by_handler, needs
from decube.serving.rest.routing import get, post

if TYPE_CHECKING:
    from decube.operations.service import Operations

_ONE: Final = OPERATIONS_PATH + "/{kind}/{id}"
# No stranger makes the server read all rows.
_MAY_LIST: Final = needs("list", "operations").unless(
    "a known user; it shows what the user may read", lambda user, _: user.name != ANONYMOUS.name
)
_MAY_READ: Final = authorized_by_handler("the permission to read that kind in its namespace")
_MAY_CANCEL: Final = authorized_by_handler("the permission to cancel that kind in its namespace")

_Kind = Annotated[str, Path(pattern="[-a-z]{1,63}", example="backup")]
_Id = Annotated[
    str, Path(name="id", pattern="[-._a-zA-Z0-9]{1,253}", example="20270108-030000-5f0c1d")
]
_Namespace = Annotated[str, Query("Its namespace; empty for an operation of the cluster.")]


class OperationRoutes:
    """The handlers for commands and for the web page."""

    def __init__(self, service: Operations) -> None:
        self._service = service

    @get(OPERATIONS_PATH, _MAY_LIST)
    async def list_operations(  # noqa: PLR0913 - its parameters
        self,
        caller: RouteCaller,
        *,
        kind: Annotated[str, Query("Only this kind.", example="backup")] = "",
        namespace: Annotated[str, Query("Only those of this namespace.")] = "",
        operation_id: Annotated[str, Query("Only those with this id.", name="id")] = "",
        unfinished: Annotated[bool, Query("Only those that have not ended.")] = False,
        limit: Annotated[int, Query(f"0 means {LIMIT_DEFAULT}.", maximum=LIMIT_MAX)] = 0,
    ) -> OperationStatusList:
        """List the long operations that the user may see: unfinished ones, and then the newest."""
        query = OperationQuery(
            kind=kind, namespace=namespace, id=operation_id, is_unfinished=unfinished
        )
        return await self._service.list(caller, query, limit)

    @get(_ONE, _MAY_READ, errors=(404,), seat="until-handler")
    async def get_operation(
        self,
        caller: RouteCaller,
        kind: _Kind,
        operation_id: _Id,
        *,
        namespace: _Namespace = "",
        wait: Annotated[bool, Query("Give an active one up to two seconds to change.")] = False,
    ) -> OperationStatus:
        """Read a long operation. To await its end, repeat this with `wait`."""
        query = OperationQuery(kind=kind, namespace=namespace, id=operation_id)
        return await self._service.get(caller, query, waits=wait)

    @post(_ONE + "/cancel", _MAY_CANCEL, errors=(404, 409))
    async def cancel_operation(
        self, caller: RouteCaller, kind: _Kind, operation_id: _Id, *, namespace: _Namespace = ""
    ) -> OperationStatus:
        """Cancel a long operation. 409 if it has ended, or if its kind cannot be cancelled."""
        caller.set_subject("/".join(filter(None, (kind, namespace, operation_id))))
        query = OperationQuery(kind=kind, namespace=namespace, id=operation_id)
        return await self._service.cancel(caller, query)
