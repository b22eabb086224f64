"""Authenticates, admits and authorizes each request, and dispatches it to its handler."""

from __future__ import annotations

from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Final

import msgspec

from decube.access.authorization.types import GROUP as RBAC_GROUP
from decube.access.namespace_trust import NamespaceTrust
from decube.access.users import ANONYMOUS, User
from decube.apiserver.auth.access_control import ApiServerAccessControl
from decube.apiserver.auth.denied_requests import DeniedRequestLog
from decube.apiserver.auth.escalation import RbacEscalationChecker
from decube.apiserver.auth.node_authorizer import NodeAuthorizer
from decube.apiserver.auth.write_checks import attach_write_checks
from decube.apiserver.flow_control.filter import FlowControlFilter
from decube.apiserver.handlers.deletes import DeleteHandler, EvictionHandler
from decube.apiserver.handlers.discovery import DiscoveryHandler
from decube.apiserver.handlers.metrics import METRICS_PATHS, MetricsHandler
from decube.apiserver.handlers.probes import PROBE_PATHS, health_endpoint_response
from decube.apiserver.handlers.reads import ReadHandler
from decube.apiserver.handlers.resource_metrics import ResourceMetricsHandler
from decube.apiserver.handlers.reviews import AuthReviewHandler
from decube.apiserver.handlers.scale import ScaleHandler
from decube.apiserver.handlers.token_requests import TokenRequestHandler
from decube.apiserver.handlers.writes import WriteHandler
from decube.apiserver.http.content import (
    decode_body,
    negotiate_object_table_or_metadata,
    prefers_partial_object_metadata,
    prefers_table,
)
from decube.apiserver.http.limits import DEFAULT_LIMITS, InFlightLimits, SharedTurns
from decube.apiserver.http.options import parse_write_options
from decube.apiserver.http.request_info import (
    ResourceRequest,
    parse_request_info,
    resolve_resource_request,
)
from decube.apiserver.http.responses import (
    ChunkedResponse,
    HijackedResponse,
    Response,
    json_response,
    path_not_found_error,
)
from decube.apiserver.http.websockets import validate_handshake_and_extract_token
from decube.apiserver.identity.account_tokens import ServiceAccountAuthenticator
from decube.apiserver.identity.revocations import TokenRevocationCache
from decube.apiserver.identity.token_key import KEYS_PATH, TokenSigningKey
from decube.apiserver.job_resources.kinds import JOBS_PATH
from decube.apiserver.openapi.handler import openapi_v3_response
from decube.apiserver.streaming.handler import (
    STREAMING_SUBRESOURCES,
    PodStreamHandler,
)
from decube.apiserver.tables.convertor import partial_object_metadata
from decube.kit.architecture import cpu_architecture
from decube.kit.cohorts import next_stage
from decube.kit.durations import parse_duration
from decube.kit.errors import DecubeError
from decube.kit.version import product_version
from decube.kube.errors import StatusError, bad_request
from decube.kube.kinds import API_SERVICES, REVIEW_GROUPS
from decube.kube.usage.kinds import USAGE_GROUPS
from decube.kube.version import GIT_VERSION
from decube.registry.storage.node_leases import LeaseRenewalFastPath, NodeLeaseStore
from decube.serving.part import CLUSTER_ROUTES_PREFIX

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable

    from decube.access.control import AlwaysOnGuard
    from decube.apiserver.aggregation.aggregator import Aggregator
    from decube.apiserver.handlers.aggregated import AggregatedApiHandler
    from decube.apiserver.handlers.job_resources import JobResourceHandler
    from decube.apiserver.health import ApiServerReadinessTracker
    from decube.apiserver.http.request import ApiRequest
    from decube.apiserver.routes.dispatcher import RouteDispatcher
    from decube.apiserver.streaming.agent_connections import AgentConnectionBroker
    from decube.kit.clock import Clock
    from decube.kube.usage.reports import ResourceUsageCache
    from decube.model.job_resources import JobResources
    from decube.registry.cache.listers import ObjectLister
    from decube.registry.cache.watch_caches import WatchCacheManager
    from decube.registry.options import WriteOptions
    from decube.registry.service import Registry
    from decube.serving.part import ClusterRoutes

VERSION: Final = {
    "major": "1",
    "minor": "37",
    "gitVersion": GIT_VERSION,
    "decubeVersion": product_version(),
    "platform": f"linux/{cpu_architecture()}",
    # Strictly typed clients, such as the Python one, require these fields.
    "gitCommit": "",
    "gitTreeState": "",
    "buildDate": "",
    "goVersion": "",
    "compiler": "",
}
_CREATED: Final = 201
_OWN_PATHS: Final = (*PROBE_PATHS, CLUSTER_ROUTES_PREFIX)
"""The prefixes of probes and declared routes, which decide themselves whom they serve."""
_OPENID_PATH: Final = "/.well-known/openid-configuration"
_INDEXED_PATHS: Final = (
    *PROBE_PATHS, *METRICS_PATHS, KEYS_PATH, _OPENID_PATH, "/openapi/v2", "/openapi/v3", "/version"
)  # fmt: skip
"""What `/` lists besides discovery."""
_HUGE_BODY_BYTES: Final = 256 * 1024
_HUGE_WRITES_MAX: Final = 4
"""Further large writes wait undecoded: a decoded body needs up to 30 times the memory."""


class Router:
    """Routes requests to handlers, after authentication and authorization."""

    def __init__(  # noqa: PLR0913 - one argument per dependency
        self,
        store: NodeLeaseStore,
        registry: Registry,
        watch_caches: WatchCacheManager,
        *,
        listers: ObjectLister,
        guard: AlwaysOnGuard,
        clock: Clock,
        token_key: TokenSigningKey,
        usage: ResourceUsageCache,
        links: AgentConnectionBroker,
        readiness: ApiServerReadinessTracker,
        aggregator: Aggregator,
        limits: InFlightLimits = DEFAULT_LIMITS,
        is_store_remote: Callable[[], bool] = lambda: False,
    ) -> None:
        self._guard = guard
        self._readiness = readiness
        self._flow_control = FlowControlFilter(watch_caches, clock)
        self.prometheus = MetricsHandler(readiness, self._flow_control)
        self._aggregator = aggregator
        self.watch_caches = watch_caches
        self._catalogue = self._published_kinds = watch_caches.catalogue
        self._jobs: JobResourceHandler | None = None
        self._cluster_routes: list[ClusterRoutes] = []
        self._clock = clock
        self._definitions = watch_caches.definitions
        accounts = ServiceAccountAuthenticator(
            token_key, listers, TokenRevocationCache(store, clock), clock
        )
        self._token_key = token_key
        self._token_requests = TokenRequestHandler(
            token_key, registry, listers, NamespaceTrust(store), clock
        )
        node_authorizer = NodeAuthorizer(watch_caches)
        self.access = ApiServerAccessControl(guard, accounts, node_authorizer)
        self._escalation = RbacEscalationChecker(guard, registry, listers)
        self._reviews = AuthReviewHandler(guard, accounts, node_authorizer)
        self._discovery = DiscoveryHandler(watch_caches.catalogue, aggregator)
        self.reads = ReadHandler(
            store, watch_caches, listers, clock, limits, is_store_remote=is_store_remote
        )
        self._registry = registry
        self._huge_writes = SharedTurns(_HUGE_WRITES_MAX, per_tenant_max=_HUGE_WRITES_MAX - 1)
        self.writes = WriteHandler(registry, LeaseRenewalFastPath(store))
        self.denials = DeniedRequestLog(self.access.authorize, clock)
        self._deletions = DeleteHandler(store, registry, listers.converter, clock)
        self._scale = ScaleHandler(registry, clock)
        self._evictions = EvictionHandler(store, registry, clock)
        self._pod_streams = PodStreamHandler(registry, links, self.access.authorize)
        self._metrics = ResourceMetricsHandler(usage, watch_caches, clock)

    def serve_jobs(self, source: JobResources) -> None:
        """Add the group `jobs.decube.io`."""
        from decube.apiserver.handlers import job_resources  # noqa: PLC0415 - only with jobs

        self._jobs = job_resources.JobResourceHandler(
            source, self._catalogue, self.access, self._clock
        )
        self._published_kinds = self._jobs.catalogue
        self._discovery = DiscoveryHandler(self._published_kinds, self._aggregator)

    def serve_routes(self, routes: Iterable[ClusterRoutes]) -> None:
        """Add routes below `/decube/v1/`, before the first request."""
        self._cluster_routes += routes

    async def route(  # noqa: C901, PLR0911 - the steps of a request, in their order
        self, request: ApiRequest
    ) -> Response | ChunkedResponse | HijackedResponse:
        """Authenticate, authorize and handle a request. Raises `StatusError`."""
        if request.is_websocket:
            validate_handshake_and_extract_token(request)
        if request.query.get("timeout"):
            _validate_timeout(request)
        if request.path.startswith(_OWN_PATHS) or request.path.rstrip("/") == "/version":
            return await self._route_health_version_or_decube_path(request)
        user = await self.access.authenticate_request(request)
        if request.path.startswith("/apis") and not self._aggregator.has_synced_api_services:
            await self.watch_caches.wait_until_synced(API_SERVICES)
        if server := self._aggregator.extension_server_for_path(request.path):
            await self._flow_control.admit(request, user)
            return await self._aggregated_api_handler.handle(server, user, request)
        await next_stage()
        if self._jobs is not None and request.path.startswith(JOBS_PATH):
            return await self._route_job_request(self._jobs, user, request)
        target = request.target = resolve_resource_request(
            self._catalogue, request.method, request.path, request.query
        ) or await self._resolve_path_with_latest_crds(request)
        if target is None:
            await self._flow_control.admit(request, user)
            self.access.authorize_unknown_resource_request(user, request)
            return await self._serve_non_resource_url(request)
        if target.subresource in STREAMING_SUBRESOURCES:
            self._authorize(user, target, request)
            return await self._pod_streams.handle(
                target, request, self._confinement(target, request)
            )
        await self._flow_control.admit(request, user)
        self._authorize(user, target, request)
        if target.kind.group in USAGE_GROUPS:
            return await self._metrics.handle(target, request)
        if target.kind.group not in REVIEW_GROUPS:
            await self.watch_caches.wait_until_synced(target.kind)
        if target.verb in ("get", "list", "watch"):
            return await self._route_read_request(target, request)
        return await self._read_body_and_write(target, request, user)

    def _authorize(self, user: User, target: ResourceRequest, request: ApiRequest) -> None:
        try:
            self.access.authorize_resource_request(user, target, request.query)
        except StatusError:
            if request.impersonator is None:  # Otherwise somebody has only tried it out.
                self.denials.record(user, target)
            raise

    async def _route_job_request(
        self, jobs: JobResourceHandler, user: User, request: ApiRequest
    ) -> Response | ChunkedResponse:
        target = request.target = jobs.resolve(request)
        await self._flow_control.admit(request, user)
        if target is not None:
            return await jobs.handle(user, target, request)
        self.access.authorize_unknown_resource_request(user, request)
        return await self._serve_non_resource_url(request)

    async def _read_body_and_write(
        self, target: ResourceRequest, request: ApiRequest, user: User
    ) -> Response | ChunkedResponse:
        await next_stage()
        request.content = await request.read_body()
        if len(request.content) < _HUGE_BODY_BYTES:
            response = await self._route_write_request(target, request, user)
        else:
            async with self._huge_writes.turn(self.access.tenant_of(user, target)):
                response = await self._route_write_request(target, request, user)
        if target.kind.group == RBAC_GROUP:
            # The client's next request may rely on what it has granted or withdrawn.
            await self._guard.wait_for_written_policies()
        if target.verb == "deletecollection" or not isinstance(response, Response):
            return response  # A list has the accepted representation already.
        return self._in_accepted_representation(response, target, request)

    def _in_accepted_representation(
        self, response: Response, target: ResourceRequest, request: ApiRequest
    ) -> Response:
        """Convert the result of a write to its metadata or a `Table`, if `Accept` prefers that."""
        accept = request.header(b"accept")
        is_metadata = prefers_partial_object_metadata(accept)
        if not is_metadata and not prefers_table(accept):
            return response
        fields = msgspec.json.decode(response.body, type=dict[str, msgspec.Raw])
        if bytes(fields["kind"]) == b'"Status"':
            return response
        if is_metadata:
            return json_response(partial_object_metadata(fields), response.status)
        obj = msgspec.json.decode(response.body)
        if target.subresource == "scale":
            return json_response(self._scale.scale_to_table(obj), response.status)
        table = self.reads.written_object_to_table(target, request.query, obj)
        return json_response(table, response.status)

    async def _resolve_path_with_latest_crds(self, request: ApiRequest) -> ResourceRequest | None:
        """Wait for the CRD cache to catch up, then resolve the URL path to a resource again."""
        await self._definitions.wait_for_revision(await self._registry.current_store_revision())
        return resolve_resource_request(
            self._catalogue, request.method, request.path, request.query
        )

    @cached_property
    def _dispatcher(self) -> RouteDispatcher:
        from decube.apiserver.routes import dispatcher  # noqa: PLC0415 - envtest does not need it

        return dispatcher.RouteDispatcher(self._cluster_routes, self.access, self._flow_control)

    @cached_property
    def _aggregated_api_handler(self) -> AggregatedApiHandler:
        from decube.apiserver.handlers import aggregated  # noqa: PLC0415 - rarely needed

        return aggregated.AggregatedApiHandler(self.access)

    async def _route_health_version_or_decube_path(
        self, request: ApiRequest
    ) -> Response | ChunkedResponse | HijackedResponse:
        """Route a health check, `/version`, or a route that a part has declared."""
        if request.path.startswith(CLUSTER_ROUTES_PREFIX):
            return await self._dispatcher.serve(request)
        if request.path.startswith(PROBE_PATHS):
            excluded = [name for name in request.query_values("exclude") if name]
            return health_endpoint_response(
                request.path, self._readiness, excluded, is_verbose="verbose" in request.query
            )
        return await self._serve_version(request)

    def build_write_options(
        self, target: ResourceRequest, request: ApiRequest, user: User
    ) -> WriteOptions:
        """Parse a write's options, and attach callbacks such as the RBAC escalation check."""
        options = parse_write_options(target, request.query, request.header(b"user-agent"))
        request.write_options = options
        attach_write_checks(options, user, target, self.access, self._escalation)
        return options

    def _route_write_request(
        self, target: ResourceRequest, request: ApiRequest, user: User
    ) -> Awaitable[Response | ChunkedResponse]:
        """Return the coroutine that handles a write whose body has been read."""
        options = self.build_write_options(target, request, user)
        if target.subresource == "scale":
            content_type = request.header(b"content-type")
            return self._scale.update(target, request.content, content_type, options)
        if target.subresource == "eviction":
            return self._serve_pod_eviction(target, request, options)
        if target.verb in ("delete", "deletecollection"):
            return self._serve_delete_request(target, request, options)
        if target.subresource == "token" or target.kind.group in REVIEW_GROUPS:
            return self._serve_auth_review_or_token_request(target, request, user, options)
        return self.writes.handle(target, request, options)

    async def _serve_pod_eviction(
        self, target: ResourceRequest, request: ApiRequest, options: WriteOptions
    ) -> Response:
        body = await decode_body(request.content, request.header(b"content-type"))
        return await self._evictions.handle(target, body.as_json_object(), options)

    async def _serve_delete_request(
        self, target: ResourceRequest, request: ApiRequest, options: WriteOptions
    ) -> Response | ChunkedResponse:
        sent = {}
        if request.content:
            body = await decode_body(request.content, request.header(b"content-type"))
            sent = {} if body.value is None else body.as_json_object()
        return await self._deletions.handle(target, request, sent, options)

    async def _serve_auth_review_or_token_request(
        self, target: ResourceRequest, request: ApiRequest, user: User, options: WriteOptions
    ) -> Response:
        if negotiate_object_table_or_metadata(request.header(b"accept")) == "Table":
            raise StatusError(
                "NotAcceptable", "a review or token request cannot be returned as a table"
            )
        body = await decode_body(request.content, request.header(b"content-type"))
        if target.subresource == "token":
            result = await self._token_requests.handle(target, body.as_json_object(), options)
        else:
            result = await self._reviews.handle(target, user, body.as_json_object(), options)
        return json_response(result, _CREATED)

    def _route_read_request(
        self, target: ResourceRequest, request: ApiRequest
    ) -> Awaitable[Response | ChunkedResponse]:
        """Return the coroutine that handles a `get`, `list` or `watch`."""
        if target.subresource == "scale":
            return self._scale.get(target, request.header(b"accept"))
        if target.verb == "watch":
            return self.reads.watch(target, request, self._confinement(target, request))
        if target.verb == "list":
            return self.reads.list(target, request, self._confinement(target, request))
        return self.reads.get(target, request.query, request.header(b"accept"))

    def _confinement(self, target: ResourceRequest, request: ApiRequest) -> str:
        return self.access.confining_namespace(request.user, target)

    async def _serve_openapi_v2(self, request: ApiRequest) -> Response:
        from decube.apiserver.openapi import v2  # noqa: PLC0415 - rarely needed

        aggregated = self._aggregator.openapi_v2_documents()
        return await v2.openapi_v2_response(request, self._published_kinds, aggregated)

    async def _serve_non_resource_url(self, request: ApiRequest) -> Response:
        """Serve metrics, discovery, OpenAPI, and the OpenID documents of the token issuer."""
        if request.path.rstrip("/") == "/openapi/v2":
            return await self._serve_openapi_v2(request)
        if request.path in METRICS_PATHS:
            return await self.prometheus.handle(request.path)
        if request.path == KEYS_PATH:
            keys = json_response(self._token_key.public_jwks())
            return Response(200, keys.body, b"application/jwk-set+json")
        if request.path == _OPENID_PATH:
            return json_response(self._token_key.openid_configuration(request.server_address))
        if request.path == "/":
            return json_response({"paths": sorted((*_INDEXED_PATHS, *self._discovery.paths()))})
        response = self._discovery.handle(request) or openapi_v3_response(
            request, self._published_kinds, self._aggregator.openapi_v3_hashes()
        )
        if response is None:
            raise path_not_found_error()
        return response

    async def _serve_version(self, request: ApiRequest) -> Response:
        """Serve `/version` to anyone. The user is authenticated only to pick a FlowSchema."""
        with suppress(StatusError, DecubeError):
            await self.access.authenticate_request(request)
        await self._flow_control.admit(request, request.user or ANONYMOUS)
        return json_response(VERSION)


def _validate_timeout(request: ApiRequest) -> None:
    """Raise `StatusError` for an invalid `timeout`, like `withRequestDeadline`."""
    try:
        parse_duration(request.query["timeout"])
    except ValueError as error:
        info = parse_request_info(request.method, request.path, request.query)
        # Long-running requests ignore the parameter, and a proxy passes it on.
        if info.verb != "watch" and info.subresource not in STREAMING_SUBRESOURCES:
            raise bad_request(f"invalid timeout specified in the request URL - {error}") from error
