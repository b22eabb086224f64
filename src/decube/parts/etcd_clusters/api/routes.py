"""The routes of a manager.

The Unix socket has all of them. The TCP port has only those that read, because it has no
authentication.
"""

from __future__ import annotations

from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Invalid
from decube.kit.http.server import Response, json_response

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from decube.kit.http.server import JsonLines, Request
    from decube.parts.etcd_clusters.members.messages import Status
    from decube.parts.etcd_clusters.service import ClusterService

    Route = Callable[[Request], Awaitable[Response | JsonLines]]

_READS: Final = ("GET", "HEAD", "OPTIONS")


class Routes:
    """Finds the function for a request."""

    def __init__(self, reads: Mapping[str, Route], changes: Mapping[str, Route]) -> None:
        self._reads = reads
        self._changes = changes

    async def answer(self, request: Request) -> Response | JsonLines:
        """Answer a request. Raises `DecubeError`."""
        reads, changes = self._reads.get(request.path), self._changes.get(request.path)
        allowed = (*(_READS if reads else ()), *(("POST",) if changes else ()))
        if not allowed:
            known = " ".join(sorted({*self._reads, *self._changes}))
            return _refusal(HTTPStatus.NOT_FOUND, "unknown_route", f"the routes are {known}")
        if request.method == "OPTIONS":
            return Response(headers=(("Allow", ", ".join(allowed)),))
        if request.method in _READS and reads:
            return await reads(request)
        if request.method == "POST" and changes:
            return await changes(request)
        message = f"this route supports only {', '.join(allowed)}"
        refusal = _refusal(HTTPStatus.METHOD_NOT_ALLOWED, "method_not_allowed", message)
        return refusal._replace(headers=(("Allow", ", ".join(allowed)),))


def _refusal(status: int, code: str, message: str) -> Response:
    return json_response({"error": {"code": code, "message": message, "details": {}}}, status)


def reading_routes(service: ClusterService) -> Mapping[str, Route]:
    """Return the routes that change nothing.

    Load balancers use the status: 200 if this machine is what the path names, else 503.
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

    def check(holds: Callable[[Status, Request], bool]) -> Route:
        async def route(request: Request) -> Response:
            return _checked(await service.local_status(), request, holds)

        return route

    leader = check(lambda status, _: status.leader == status.header.member_id)
    return {
        "/": leader,
        "/primary": leader,
        "/leader": leader,
        "/replica": check(_is_replica),
        "/health": check(lambda _status, _request: True),
        "/readiness": check(lambda status, _: bool(status.leader) and not status.is_learner),
        "/liveness": liveness,
        "/cluster": status,
        "/members": members,
        "/history": history,
        "/snapshots": snapshots,
    }


def _checked(
    status: Status | None, request: Request, holds: Callable[[Status, Request], bool]
) -> Response:
    if status is None:
        return json_response({"state": "stopped", "role": ""}, HTTPStatus.SERVICE_UNAVAILABLE)
    leads = status.leader == status.header.member_id
    role = "learner" if status.is_learner else "leader" if leads else "replica"
    fields = {
        "state": "running",
        "role": role if status.leader else "",
        "lag": _lag(status),
        "version": status.version,
    }
    code = HTTPStatus.OK if holds(status, request) else HTTPStatus.SERVICE_UNAVAILABLE
    return json_response(fields, code)


def _lag(status: Status) -> int:
    """Return how many committed entries this member has not applied."""
    return max(0, status.raft_index - status.raft_applied_index)


def _is_replica(status: Status, request: Request) -> bool:
    text = request.query.get("lag", "")
    if text and not text.isdecimal():
        raise Invalid(f'lag "{text}" is not a number of raft entries', field="lag")
    follows = status.leader not in (0, status.header.member_id) and not status.is_learner
    return follows and (not text or _lag(status) <= int(text))
