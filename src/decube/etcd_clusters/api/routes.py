"""The routes of a manager's HTTP API.

The Unix socket serves all of them. The TCP port has no authentication, so it serves only reads.
"""

from __future__ import annotations

import asyncio
import contextlib
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

import msgspec

from decube.etcd_clusters.types import (
    ChangePlan,
    PauseRequest,
    ReplaceRequest,
    ResizeRequest,
    RestoreRequest,
    SwitchoverRequest,
    UpgradeRequest,
)
from decube.kit.errors import DecubeError, Invalid
from decube.kit.http.server import JsonLines, Request, Response, error_fields, json_response

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from decube.etcd_clusters.etcd_api.messages import StatusResponse
    from decube.etcd_clusters.service import ClusterService

    Route = Callable[[Request], Awaitable[Response | JsonLines]]

_READ_METHODS: Final = ("GET", "HEAD", "OPTIONS")
_PROGRESS_S: Final = 0.2
_encode: Final = msgspec.json.Encoder(enc_hook=str).encode


class ManagerRouter:
    """Dispatches requests to handlers by path and method."""

    def __init__(self, reads: Mapping[str, Route], changes: Mapping[str, Route]) -> None:
        self._reads = reads
        self._changes = changes

    async def dispatch(self, request: Request) -> Response | JsonLines:
        """Call the handler of a request, or respond with 404 or 405. Raises `DecubeError`."""
        reads, changes = self._reads.get(request.path), self._changes.get(request.path)
        allowed = (*(_READ_METHODS if reads else ()), *(("POST",) if changes else ()))
        if not allowed:
            paths = " ".join(sorted({*self._reads, *self._changes}))
            return _error_response(HTTPStatus.NOT_FOUND, "unknown_route", f"the routes are {paths}")
        if request.method == "OPTIONS":
            return Response(headers=(("Allow", ", ".join(allowed)),))
        if request.method in _READ_METHODS and reads:
            return await reads(request)
        if request.method == "POST" and changes:
            return await changes(request)
        message = f"this route supports only {', '.join(allowed)}"
        response = _error_response(HTTPStatus.METHOD_NOT_ALLOWED, "method_not_allowed", message)
        return response._replace(headers=(("Allow", ", ".join(allowed)),))


def _error_response(status: int, code: str, message: str) -> Response:
    return json_response({"error": {"code": code, "message": message, "details": {}}}, status)


def read_routes(service: ClusterService) -> Mapping[str, Route]:
    """Return the GET routes of the etcd manager's API: status, members, backups and health.

    The health checks are for load balancers, as in Patroni: 200 if this member has the role that
    the path names, otherwise 503.
    """

    async def status(_: Request) -> Response:
        return json_response(await service.status())

    async def members(_: Request) -> Response:
        return json_response((await service.status()).machines)

    async def history(_: Request) -> Response:
        return json_response(await service.history())

    async def snapshots(_: Request) -> Response:
        return json_response(await service.snapshots())

    async def liveness(_: Request) -> Response:
        return json_response({"state": "running"})

    def check(predicate: Callable[[StatusResponse, Request], bool]) -> Route:
        async def route(request: Request) -> Response:
            return _health_response(await service.local_status(), request, predicate)

        return route

    leader = check(lambda status, _: status.is_leader)
    return {
        "/": leader,
        "/primary": leader,
        "/leader": leader,
        "/replica": check(_is_up_to_date_follower),
        "/health": check(lambda _status, _request: True),
        "/readiness": check(lambda status, _: bool(status.leader) and not status.is_learner),
        "/liveness": liveness,
        "/cluster": status,
        "/members": members,
        "/history": history,
        "/snapshots": snapshots,
    }


def _health_response(
    status: StatusResponse | None,
    request: Request,
    predicate: Callable[[StatusResponse, Request], bool],
) -> Response:
    if status is None:
        return json_response({"state": "stopped", "role": ""}, HTTPStatus.SERVICE_UNAVAILABLE)
    role = "learner" if status.is_learner else "leader" if status.is_leader else "replica"
    fields = {
        "state": "running",
        "role": role if status.leader else "",
        "lag": _count_unapplied_entries(status),
        "version": status.version,
    }
    code = HTTPStatus.OK if predicate(status, request) else HTTPStatus.SERVICE_UNAVAILABLE
    return json_response(fields, code)


def _count_unapplied_entries(status: StatusResponse) -> int:
    """Return how many committed entries this member has not applied."""
    return max(0, status.raft_index - status.raft_applied_index)


def _is_up_to_date_follower(status: StatusResponse, request: Request) -> bool:
    lag_max = request.query.get("lag", "")
    if lag_max and not lag_max.isdecimal():
        raise Invalid(f'lag "{lag_max}" is not a number of raft entries', field="lag")
    follows = status.leader not in (0, status.header.member_id) and not status.is_learner
    return follows and (not lag_max or _count_unapplied_entries(status) <= int(lag_max))


def write_routes(service: ClusterService) -> Mapping[str, Route]:
    """Return the POST routes, which change the cluster."""
    changes = service.changes

    async def snapshot(_: Request) -> Response | JsonLines:
        return _stream_backup_progress(service)

    async def remove_snapshot(request: Request) -> Response:
        backup_id = request.query.get("id", "")
        await service.remove_snapshot(backup_id)
        return json_response({"id": backup_id})

    return {
        "/pause": change_route(PauseRequest, changes.pause),
        "/resume": change_route(PauseRequest, changes.resume),
        "/switchover": change_route(SwitchoverRequest, changes.switchover),
        "/replace": change_route(ReplaceRequest, changes.replace),
        "/remove": change_route(ReplaceRequest, _reject_removal),
        "/resize": change_route(ResizeRequest, changes.resize),
        "/upgrade": change_route(UpgradeRequest, changes.upgrade),
        "/restore": change_route(RestoreRequest, service.restores.restore),
        "/snapshots": snapshot,
        "/snapshots/remove": remove_snapshot,
    }


async def _reject_removal(_: ReplaceRequest) -> ChangePlan:
    raise Invalid(
        "the machines of this cluster are in its configuration file",
        hint="`decube cluster replace NAME` removes a member, and `decube cluster resize` several",
    )


def change_route[Body](
    body_type: type[Body], change: Callable[[Body], Awaitable[ChangePlan]]
) -> Route:
    """Return a route that decodes a request, and responds with the steps of its change."""

    async def route(request: Request) -> Response:
        try:
            decoded = msgspec.json.decode(request.body or b"{}", type=body_type)
        except msgspec.DecodeError as error:
            raise Invalid(f"the request cannot be read: {error}") from error
        return json_response(await change(decoded))

    return route


async def _stream_backup_progress(service: ClusterService) -> JsonLines:
    """Create a backup. Yield its progress as JSON lines, and last the backup or the error."""
    progress = (0, 0)

    def report(done: int, total: int) -> None:
        nonlocal progress
        progress = done, total

    task = asyncio.create_task(service.snapshot(report), name="snapshot")
    try:
        while not task.done():
            yield _encode({"done_bytes": progress[0], "total_bytes": progress[1]})
            await asyncio.wait({task}, timeout=_PROGRESS_S)
        try:
            yield _encode({"snapshot": task.result()})
        except DecubeError as error:
            yield _encode({"error": error_fields(error)})
    finally:
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError, DecubeError):
            await task
