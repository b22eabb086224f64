"""Serves a declared route: authenticates, admits, authorizes, parses, and calls the handler.

The body is read only after authorization. `KubernetesApi` sends the response, writes the audit
entry, and ends a stream whose user has lost access.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from decube.apiserver.http.responses import (
    ChunkedResponse,
    HijackedResponse,
    RelayedResponse,
    Response,
    json_response,
    path_not_found_error,
)
from decube.apiserver.routes.caller import ApiCaller
from decube.apiserver.routes.table import FeatureRoutes, PathMatch, RouteTable
from decube.kit.errors import Conflict, NotFound
from decube.kube.errors import StatusError, bad_request
from decube.serving.part import ClusterRoutes
from decube.serving.rest.parameters import Path
from decube.serving.rest.responses import Response as BinaryResponse

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.apiserver.auth.access_control import ApiServerAccessControl
    from decube.apiserver.flow_control.filter import FlowControlFilter
    from decube.apiserver.http.request import ApiRequest
    from decube.apiserver.http.request_info import QueryParameters
    from decube.serving.rest.routing import Argument, Route

type AnyResponse = Response | ChunkedResponse | HijackedResponse


class RouteDispatcher:
    """Serves the paths below `/decube/v1/`."""

    def __init__(
        self,
        declared: Sequence[ClusterRoutes],
        access: ApiServerAccessControl,
        flow_control: FlowControlFilter,
    ) -> None:
        document = ClusterRoutes(("openapi.json",), self._load_openapi_routes)
        self._table = RouteTable((*declared, document))
        self._access = access
        self._flow_control = flow_control

    def _load_openapi_routes(self) -> object:
        from decube.apiserver.routes.openapi import OpenApiRoutes  # noqa: PLC0415 - rarely needed

        return OpenApiRoutes(self._table)

    async def serve(self, request: ApiRequest) -> AnyResponse:
        """Respond to a request. Raises `StatusError` and `DecubeError`.

        A handler's `Denied` is no 403: it says that a disk or a bucket has denied the server.
        """
        found = await self._find_endpoint(request)
        route = found.endpoint.route
        names = [value for name, value in found.parameters.items() if name != "namespace"]
        request.object_name = "/".join(names)
        caller = ApiCaller(request, route, self._access)
        if route.permission.authenticates_user:
            user = await self._access.authenticate_request(request)
            if route.seat != "none":
                await self._flow_control.admit(request, user)
        caller.authorize_route(found.parameters)
        arguments = await _parse_arguments(found, request, caller)
        if route.seat == "until-handler":
            request.release_seat()
        try:
            result = await found.endpoint.handler(**arguments)
        except NotFound as error:
            # By the kind, clients tell a missing object from a missing route.
            raise StatusError("NotFound", error.message, kind=_resource_of(route)) from error
        except Conflict as error:
            reason = error.details.get("reason")
            causes = [{"reason": reason}] if reason else []
            raise StatusError("Conflict", error.message, causes=causes) from error
        return _to_response(result, route, request)

    async def _find_endpoint(self, request: ApiRequest) -> PathMatch:
        feature = self._table.find_feature(request.path)
        if feature is None:
            raise path_not_found_error()
        matches = feature.match(request.path)
        for found in matches:
            if found.endpoint.route.method == request.method:
                return found
        if _serves_only_users(feature):  # The audit log then names the user.
            await self._access.authenticate_request(request)
        if not matches:
            raise path_not_found_error()
        methods = " and ".join(found.endpoint.route.method for found in matches)
        raise StatusError("MethodNotAllowed", f"this path only supports {methods}")


def _serves_only_users(feature: FeatureRoutes) -> bool:
    return all(endpoint.route.permission.authenticates_user for endpoint in feature.endpoints)


def _resource_of(route: Route) -> str:
    permission = route.permission.audited_as or route.permission.permission
    return permission.resource.partition("/")[0]


async def _parse_arguments(
    found: PathMatch, request: ApiRequest, caller: ApiCaller
) -> dict[str, object]:
    """Return the keyword arguments of the handler. Raises `StatusError`."""
    signature = found.endpoint.signature
    context = {"scope": request.scope, "caller": caller, "request": request}
    arguments = {keyword: context[keyword] for keyword in signature.context_keywords}
    for argument in signature.arguments:
        if isinstance(argument.parameter, Path):
            arguments[argument.keyword] = argument.type(found.parameters[argument.name])
        elif argument.parameter.required and not request.query.get(argument.name):
            raise bad_request(f"the parameter {argument.name} is required")
        elif _is_given(argument, request.query):
            arguments[argument.keyword] = _parse_query_value(argument, request.query)
    if signature.body_type is bytes:
        arguments["body"] = await request.read_body(found.endpoint.route.body_bytes_max)
    elif signature.is_body_optional:
        arguments["body"] = await caller.read_optional_body(signature.body_type)
    elif signature.body_type is not None:
        arguments["body"] = await caller.read_body(signature.body_type)
    return arguments


def _is_given(argument: Argument, query: QueryParameters) -> bool:
    """As in Kubernetes, only a boolean can lack its value."""
    return argument.name in query if argument.type is bool else bool(query.get(argument.name))


def _parse_query_value(argument: Argument, query: QueryParameters) -> object:
    """Parse numbers and booleans as Kubernetes does: `?wait` is true."""
    if argument.parameter.parse is None and argument.type is bool:
        return query.get_bool(argument.name)
    if argument.parameter.parse is None and argument.type is int:
        return query.get_int(argument.name)
    return argument.parse(query[argument.name])


def _to_response(result: object, route: Route, request: ApiRequest) -> AnyResponse:
    """Convert what a handler returns. Those of the API server may return its own responses."""
    if isinstance(result, msgspec.Struct):
        return json_response(result, route.status)
    if isinstance(result, Response | ChunkedResponse | HijackedResponse):
        return result
    if isinstance(result, BinaryResponse):  # It is neither indented nor compressed.
        headers = dict(result.headers)
        content_type = headers.pop(b"content-type")
        return RelayedResponse(result.status, result.body, content_type, list(headers.items()))
    if callable(result):
        return HijackedResponse(lambda scope, send: result(scope, request.receive, send))
    raise TypeError(f"the handler of {route.path} has returned a {type(result).__name__}")
