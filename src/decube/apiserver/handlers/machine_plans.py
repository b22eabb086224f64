"""Serves `/decube/v1/machine-plan`, as the resource `machineplans.decube`.

GET                           get: the `Plan`
POST                          create: a `PlanRequest`
POST start|resume|cancel      create: a `PlanChange`
PUT  files/SHA256/INDEX       create: a chunk of a release
GET  files/SHA256/INDEX       any node or executor; others need create
POST machines/NAME            that node or executor; others need create: a `Report`
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, TypeVar

import msgspec

from decube.access.permissions import GROUP
from decube.access.users import EXECUTOR_PREFIX, EXECUTORS
from decube.apiserver.http.request_info import ResourceRequest
from decube.apiserver.http.responses import (
    RelayedResponse,
    Response,
    json_response,
    path_not_found_error,
)
from decube.kit.errors import Conflict, NotFound
from decube.kube.errors import StatusError, bad_request
from decube.kube.kinds import ResourceKind
from decube.kube.node_users import node_name_of_user
from decube.machine_plans import PLAN_PATH
from decube.machine_plans.types import CHUNK_BYTES, PlanChange, PlanRequest, Report

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.access.users import User
    from decube.apiserver.auth.access_control import ApiServerAccessControl
    from decube.apiserver.http.request import ApiRequest
    from decube.machine_plans.service import MachinePlans

_T = TypeVar("_T")
_PLANS: Final[ResourceKind] = ResourceKind(
    group=GROUP,
    version="v1",
    resource="machineplans",
    kind="MachinePlan",
    is_namespaced=False,
    verbs=(),
)
_PATH: Final = re.compile(
    r"(?:/(?P<change>start|resume|cancel)|/machines/(?P<machine>[^/]{1,253})"
    r"|/files/(?P<digest>[0-9a-f]{64})/(?P<chunk>[0-9]{1,6}))?"
)
_ROUTES: Final = {
    *(("GET", ""), ("POST", ""), ("POST", "change"), ("POST", "machine")),
    *(("GET", "chunk"), ("PUT", "chunk")),
}
_BODY_BYTES_MAX: Final = 512 << 10


async def handle_machine_plan(
    service: Callable[[], MachinePlans],
    access: ApiServerAccessControl,
    user: User,
    request: ApiRequest,
) -> Response:
    """Authorize a request, and only then start the service. Raises `StatusError`."""
    path = _PATH.fullmatch(request.path.removeprefix(PLAN_PATH))
    if path is None or (route := (request.method, path.lastgroup or "")) not in _ROUTES:
        raise path_not_found_error()
    own = _machine_of(user)
    if not (own and (path["machine"] == own or route == ("GET", "chunk"))):
        verb = "get" if route == ("GET", "") else "create"
        request.audited_target = target = ResourceRequest(_PLANS, verb, "", "")
        access.authorize(user, target)
    try:
        return await _respond(service(), path, user, request)
    except NotFound as error:
        raise StatusError("NotFound", error.message, kind=_PLANS.resource) from error
    except Conflict as error:
        raise StatusError("Conflict", error.message) from error


def _machine_of(user: User) -> str:
    if EXECUTORS in user.groups and user.name.startswith(EXECUTOR_PREFIX):
        return user.name.removeprefix(EXECUTOR_PREFIX)
    return node_name_of_user(user)


async def _respond(
    plans: MachinePlans, path: re.Match[str], user: User, request: ApiRequest
) -> Response:
    if path["chunk"]:
        index = int(path["chunk"])
        file = await plans.find_file(path["digest"], index)
        if request.method == "GET":
            # Unlike other responses, this one is never compressed: the archive already is.
            content = await plans.chunks.read(file, index)
            return RelayedResponse(200, content, b"application/octet-stream")
        await plans.chunks.write(file, index, await request.read_body(CHUNK_BYTES))
        return json_response({})
    if path["machine"]:
        return json_response(await plans.report(path["machine"], await _read(request, Report)))
    if path["change"]:
        change = await _read(request, PlanChange)
        return json_response(await plans.change(path["change"], change, user.name))
    if request.method == "GET":
        return json_response(await plans.get())
    return json_response(await plans.create(await _read(request, PlanRequest), user.name), 201)


async def _read(request: ApiRequest, body_type: type[_T]) -> _T:
    try:
        return msgspec.json.decode(await request.read_body(_BODY_BYTES_MAX), type=body_type)
    except (ValueError, RecursionError) as error:
        raise bad_request(f"the body of the request cannot be read: {error}") from error
