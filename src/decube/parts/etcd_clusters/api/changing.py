"""The routes that change the cluster, for the owner of the manager."""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Final, TypeVar

import msgspec

from decube.kit.errors import DecubeError, Invalid
from decube.kit.http.server import error_fields, json_response
from decube.parts.etcd_clusters.types import (
    Pause,
    Planned,
    Replace,
    Resize,
    Restore,
    Switchover,
    Upgrade,
)

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from decube.kit.http.server import JsonLines, Request, Response
    from decube.parts.etcd_clusters.api.routes import Route
    from decube.parts.etcd_clusters.service import ClusterService

Body = TypeVar("Body")

_PROGRESS_S: Final = 0.2
_encode: Final = msgspec.json.Encoder(enc_hook=str).encode


def changing_routes(service: ClusterService) -> Mapping[str, Route]:
    """Return the routes for POST."""
    changes = service.changes

    async def snapshot(_: Request) -> Response | JsonLines:
        return _snapshot_lines(service)

    return {
        "/pause": _change(Pause, changes.pause),
        "/resume": _change(Pause, changes.resume),
        "/switchover": _change(Switchover, changes.switchover),
        "/replace": _change(Replace, changes.replace),
        "/resize": _change(Resize, changes.resize),
        "/upgrade": _change(Upgrade, changes.upgrade),
        "/restore": _change(Restore, service.restores.restore),
        "/snapshots": snapshot,
    }


def _change(body: type[Body], change: Callable[[Body], Awaitable[Planned]]) -> Route:
    async def route(request: Request) -> Response:
        try:
            wanted = msgspec.json.decode(request.body or b"{}", type=body)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise Invalid(f"the request cannot be read: {error}") from error
        return json_response(await change(wanted))

    return route


async def _snapshot_lines(service: ClusterService) -> JsonLines:
    """Yield the progress of a backup, and at the end the backup or the error."""
    state = (0, 0)

    def report(done: int, total: int) -> None:
        nonlocal state
        state = done, total

    creating = asyncio.create_task(service.snapshot(report), name="snapshot")
    try:
        while not creating.done():
            yield _encode({"done_bytes": state[0], "total_bytes": state[1]})
            await asyncio.wait({creating}, timeout=_PROGRESS_S)
        try:
            yield _encode({"snapshot": creating.result()})
        except DecubeError as error:
            yield _encode({"error": error_fields(error)})
    finally:
        creating.cancel()
        with contextlib.suppress(asyncio.CancelledError, DecubeError):
            await creating
