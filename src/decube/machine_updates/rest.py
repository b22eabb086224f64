"""The routes of the machine plan, as the resource `machineplans.decube`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final

from decube.access.users import EXECUTOR_PREFIX, EXECUTORS
from decube.kube.node_users import node_name_of_user
from decube.machine_updates import PLAN_PATH
from decube.machine_updates.types import (
    CHUNK_BYTES,
    Assignment,
    Plan,
    PlanChange,
    PlanRequest,
    Report,
)
from decube.serving.rest.cluster_routes import RouteCaller
from decube.serving.rest.openapi.schemas import BINARY
from decube.serving.rest.parameters import Path
from decube.serving.rest.permissions import needs
from decube.serving.rest.responses import OCTET_STREAM, Empty, Response
from decube.serving.rest.routing import get, post, put

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from decube.access.users import User
    from decube.machine_updates.service import MachinePlans

_CREATE: Final = needs("create", "machineplans")
_CHUNK_PATH: Final = PLAN_PATH + "/files/{sha256}/{index}"
_BODY_BYTES_MAX: Final = 512 << 10

_Sha256 = Annotated[
    str, Path("Of the release's archive.", pattern="[0-9a-f]{64}", example="0" * 64)
]
_ChunkIndex = Annotated[int, Path(pattern="[0-9]{1,6}", example="0")]


def _machine_of(user: User) -> str:
    if EXECUTORS in user.groups and user.name.startswith(EXECUTOR_PREFIX):
        return user.name.removeprefix(EXECUTOR_PREFIX)
    return node_name_of_user(user)


def _is_any_machine(user: User, _: Mapping[str, str]) -> bool:
    return bool(_machine_of(user))


def _is_named_machine(user: User, path: Mapping[str, str]) -> bool:
    return _machine_of(user) == path["machine"]


class MachinePlanRoutes:
    """The handlers for commands and for the updaters of machines."""

    def __init__(self, service: Callable[[], MachinePlans]) -> None:
        self._service = service
        """Starts the service at the first call, so only after authorization."""

    @get(PLAN_PATH, needs("get", "machineplans"), errors=(404,))
    async def get_machine_plan(self) -> Plan:
        """Return the current or latest plan."""
        return await self._service().get()

    @post(
        PLAN_PATH,
        _CREATE,
        status=201,
        errors=(409,),
        body_bytes_max=_BODY_BYTES_MAX,
        example={"work": {"action": "reboot"}, "names": ["worker-1"], "dry_run": True},
    )
    async def create_machine_plan(self, caller: RouteCaller, body: PlanRequest) -> Plan:
        """Start to upgrade, roll back or reboot machines."""
        plan = await self._service().create(body, caller.user.name)
        caller.set_subject(plan.id)
        return plan

    @post(
        PLAN_PATH + "/{change}",
        _CREATE,
        errors=(404, 409),
        body_bytes_max=_BODY_BYTES_MAX,
        example={"id": "0123456789ab"},
    )
    async def change_machine_plan(
        self,
        caller: RouteCaller,
        change: Annotated[str, Path(pattern="start|resume|cancel", example="cancel")],
        body: PlanChange,
    ) -> Plan:
        """Start a plan whose files are uploaded, resume a stopped one, or cancel it."""
        caller.set_subject(f"{body.id}/{change}")
        return await self._service().change(change, body, caller.user.name)

    @put(_CHUNK_PATH, _CREATE, errors=(404,), binary_body=True, body_bytes_max=CHUNK_BYTES)
    async def upload_release_chunk(self, sha256: _Sha256, index: _ChunkIndex, body: bytes) -> Empty:
        """Store a piece of a release that the plan names."""
        plans = self._service()
        await plans.chunks.write(await plans.find_file(sha256, index), index, body)
        return Empty()

    @get(
        _CHUNK_PATH,
        _CREATE.unless("a node or an executor", _is_any_machine),
        errors=(404,),
        response={"application/octet-stream": BINARY},
    )
    async def download_release_chunk(self, sha256: _Sha256, index: _ChunkIndex) -> Response:
        """Return a piece of a release."""
        plans = self._service()
        content = await plans.chunks.read(await plans.find_file(sha256, index), index)
        return Response(200, content, (OCTET_STREAM,))

    @post(
        PLAN_PATH + "/machines/{machine}",
        _CREATE.unless("that node or executor", _is_named_machine),
        body_bytes_max=_BODY_BYTES_MAX,
        example={},
    )
    async def report_machine_progress(
        self,
        machine: Annotated[str, Path(pattern="[^/]{1,253}", example="worker-1")],
        body: Report,
    ) -> Assignment:
        """Report how far a machine is, and get its next order."""
        return await self._service().report(machine, body)
