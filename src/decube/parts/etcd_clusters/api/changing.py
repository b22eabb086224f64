"""The routes that change the cluster, for the owner of the manager."""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Final, TypeVar

import msgspec

from decube.kit.errors import DecubeError, Invalid
from decube.kit.http.server import error_fields, json_response
from decube.parts.etcd_clusters.types import (
    ChangePlan,
    PauseRequest,
    ReplaceRequest,
    ResizeRequest,
    RestoreRequest,
    SwitchoverRequest,
    UpgradeRequest,
)

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from decube.kit.http.server import JsonLines, Request, Response
    from decube.parts.etcd_clusters.api.routes import Route
    from decube.parts.etcd_clusters.service import ClusterService

Body = TypeVar("Body")

_PROGRESS_S: Final = 0.2
_encode: Final = msgspec.json.Encoder(enc_hook=str).encode


def write_routes(service: ClusterService) -> Mapping[str, Route]:
    """Return the POST routes, which change the cluster."""
    changes = service.changes

    async def snapshot(_: Request) -> Response | JsonLines:
        return _snapshot_lines(service)

    return {
        "/pause": _change_route(PauseRequest, changes.pause),
        "/resume": _change_route(PauseRequest, changes.resume),
        "/switchover": _change_route(SwitchoverRequest, changes.switchover),
        "/replace": _change_route(ReplaceRequest, changes.replace),
        "/resize": _change_route(ResizeRequest, changes.resize),
        "/upgrade": _change_route(UpgradeRequest, changes.upgrade),
        "/restore": _change_route(RestoreRequest, service.restores.restore),
        "/snapshots": snapshot,
    }


def _change_route(body_type: type[Body], change: Callable[[Body], Awaitable[ChangePlan]]) -> Route:
    async def route(request: Request) -> Response:
        try:
            decoded = msgspec.json.decode(request.body or b"{}", type=body_type)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise Invalid(f"the request cannot be read: {error}") from error
        return json_response(await change(decoded))

    return route


async def _snapshot_lines(service: ClusterService) -> JsonLines:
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
