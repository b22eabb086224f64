"""Authenticates, admits and authorizes each request, and dispatches it to its handler."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Final

import msgspec

from decube.access.users import ANONYMOUS, User
from decube.apiserver.auth.access_control import ApiServerAccessControl
from decube.apiserver.auth.escalation import RbacEscalationChecker
from decube.apiserver.auth.node_authorizer import NodeAuthorizer
from decube.apiserver.auth.write_checks import attach_write_checks
from decube.apiserver.flow_control.filter import FlowControlFilter
from decube.apiserver.handlers.deletes import DeleteHandler, EvictionHandler
from decube.apiserver.handlers.diagnosis import WHY_PATH, ObjectHealthDiagnosisHandler
from decube.apiserver.handlers.discovery import DiscoveryHandler
from decube.apiserver.handlers.history import HISTORY_PATH, ObjectChangeHistoryHandler
from decube.apiserver.handlers.metrics import METRICS_PATHS, MetricsHandler
from decube.apiserver.handlers.node_join import JOIN_PATH, NodeJoinHandler
from decube.apiserver.handlers.probes import PROBE_PATHS, health_endpoint_response
from decube.apiserver.handlers.reads import ReadHandler
from decube.apiserver.handlers.reserved_addresses import ReservedAddressHandler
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
from decube.apiserver.http.limits import DEFAULT_LIMITS, InFlightLimits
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
    AGENTS_PATH,
    STREAMING_SUBRESOURCES,
    PodStreamHandler,
    authorize_agent_path,
)
from decube.apiserver.tables.convertor import partial_object_metadata
from decube.images.references import IMAGES_PATH
from decube.kit.architecture import cpu_architecture
from decube.kit.cohorts import next_stage
from decube.kit.durations import parse_duration
from decube.kit.errors import DecubeError
from decube.kit.ids import RandomIds
from decube.kit.version import product_version
from decube.kube.errors import StatusError, bad_request
from decube.kube.kinds import API_SERVICES, REVIEW_GROUPS
from decube.kube.networks import NETWORKS_PATH, RESERVED_ADDRESSES_PATH, VIRTUAL_ADDRESSES_PATH
from decube.kube.usage.history import MONITORING_PATH
from decube.kube.usage.kinds import USAGE_GROUPS
from decube.kube.version import GIT_VERSION
from decube.machine_plans import PLAN_PATH
from decube.registry.storage.node_leases import LeaseRenewalFastPath, NodeLeaseStore

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from pathlib import Path

    from decube.access.control import AlwaysOnGuard
    from decube.apiserver.aggregation.aggregator import Aggregator
    from decube.apiserver.handlers.aggregated import AggregatedApiHandler
    from decube.apiserver.handlers.job_resources import JobResourceHandler
    from decube.apiserver.handlers.machine_join import MachineRegistrar
    from decube.apiserver.handlers.virtual_addresses import VirtualAddressHandler
    from decube.apiserver.health import ApiServerReadinessTracker
    from decube.apiserver.http.request import ApiRequest
    from decube.apiserver.identity.signers import NodeCertificateSigner
    from decube.apiserver.monitoring.handler import MonitoringHandler
    from decube.apiserver.plans.handler import PlanHandler
    from decube.apiserver.policy_addresses.publisher import NetworkPolicyPeerIpPublisher
    from decube.apiserver.streaming.agent_connections import AgentConnectionBroker
    from decube.apiserver.watch_stream.handler import WatchStreamHandler
    from decube.backups.server.service import BackupService
    from decube.backups.server.sessions import Session
    from decube.images.server.service import ImageService
    from decube.kit.clock import Clock
    from decube.kube.usage.reports import ResourceUsageCache
    from decube.machine_plans.service import MachinePlans
    from decube.model.job_resources import JobResources
    from decube.model.virtual_addresses import VirtualAddressConfig
    from decube.registry.cache.listers import ObjectLister
    from decube.registry.cache.watch_caches import WatchCacheManager
    from decube.registry.options import WriteOptions
    from decube.registry.service import Registry
    from decube.serving.rest.streams import Drain
    from decube.store.protocol import Store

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
_OWN_PATHS: Final = (*PROBE_PATHS, JOIN_PATH)
"""The prefixes of probes and DeCube's own paths, which decide themselves whom they serve."""
_BACKUP_PATHS: Final = ("/decube/v1/backups/", "/decube/v1/backup-repository/")
"""Those of `backups.types`, which a server without backups does not import."""
_CHANGE_PLANS_PATH: Final = "/decube/v1/change-plans"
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

    _machine_plans: Callable[[], MachinePlans] | None = None
    change_plans: Callable[[], PlanHandler] | None = None
    """Returns the handler of `decube plan`, which the first plan imports."""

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
        certificates: NodeCertificateSigner,
        usage: ResourceUsageCache,
        addresses: NetworkPolicyPeerIpPublisher,
        links: AgentConnectionBroker,
        readiness: ApiServerReadinessTracker,
        aggregator: Aggregator,
        drain: Drain,
        limits: InFlightLimits = DEFAULT_LIMITS,
        registrar: MachineRegistrar | None = None,
        is_store_remote: Callable[[], bool] = lambda: False,
    ) -> None:
        self._readiness = readiness
        self._flow_control = FlowControlFilter(watch_caches, clock)
        self.prometheus = MetricsHandler(readiness, self._flow_control)
        self._aggregator = aggregator
        self._drain = drain
        self.watch_caches = watch_caches
        self._catalogue = self._published_kinds = watch_caches.catalogue
        self._disable_optional_paths()
        self._listers = listers
        self._clock = clock
        self._definitions = watch_caches.definitions
        accounts = ServiceAccountAuthenticator(
            token_key, listers, TokenRevocationCache(store, clock), clock
        )
        self._token_key = token_key
        self._token_requests = TokenRequestHandler(token_key, registry, listers, clock, RandomIds())
        node_authorizer = NodeAuthorizer(watch_caches)
        self.access = ApiServerAccessControl(guard, accounts, node_authorizer)
        self._escalation = RbacEscalationChecker(guard, registry, listers)
        self._node_join = NodeJoinHandler(
            self.access, certificates, registry, listers, clock, registrar=registrar
        )
        self._reviews = AuthReviewHandler(guard, accounts, node_authorizer)
        self._discovery = DiscoveryHandler(watch_caches.catalogue, aggregator)
        self._reads = ReadHandler(
            store, watch_caches, listers, clock, limits, is_store_remote=is_store_remote
        )
        self._registry = registry
        self._huge_writes = asyncio.Semaphore(_HUGE_WRITES_MAX)
        self._writes = WriteHandler(registry, LeaseRenewalFastPath(store))
        self.history = ObjectChangeHistoryHandler(
            store,
            registry,
            watch_caches,
            listers=listers,
            access=self.access,
            writes=self._writes,
            write_options=self._build_write_options,
            clock=clock,
        )
        self.diagnosis = ObjectHealthDiagnosisHandler(
            watch_caches, self.access, clock, registry.reserved
        )
        self._deletions = DeleteHandler(store, registry, listers.converter, clock)
        self._scale = ScaleHandler(registry, clock)
        self._evictions = EvictionHandler(store, registry, clock)
        self._pod_streams = PodStreamHandler(registry, addresses, links)
        self._metrics = ResourceMetricsHandler(usage, watch_caches, clock)

    def _disable_optional_paths(self) -> None:
        """Start without what the server's other parts add."""
        self._jobs: JobResourceHandler | None = None
        self._images: Callable[[], ImageService] | None = None
        self._backups: Callable[[], BackupService] | None = None
        self._find_backup_session: Callable[[str], Session | None] = lambda _: None
        self.monitoring_directory: Path | None = None
        self._virtual_addresses: VirtualAddressHandler | None = None

    def serve_jobs(self, source: JobResources) -> None:
        """Add the group `jobs.decube.io`."""
        from decube.apiserver.handlers import job_resources  # noqa: PLC0415 - only with jobs

        self._jobs = job_resources.JobResourceHandler(
            source, self._catalogue, self.access, self._clock
        )
        self._published_kinds = self._jobs.catalogue
        self._discovery = DiscoveryHandler(self._published_kinds, self._aggregator)

    def serve_images(self, service: Callable[[], ImageService]) -> None:
        """Add the paths of the cluster's images."""
        self._images = service

    def serve_backups(
        self, service: Callable[[], BackupService], find_session: Callable[[str], Session | None]
    ) -> None:
        """Add the paths of backups, and of their repositories."""
        self._backups, self._find_backup_session = service, find_session

    def serve_plans(self, service: Callable[[], MachinePlans]) -> None:
        """Add the paths of the plan that upgrades or reboots machines."""
        self._machine_plans = service

    def serve_virtual_addresses(
        self, store: Store, config: VirtualAddressConfig
    ) -> VirtualAddressHandler:
        """Tell agents about virtual addresses, and return the handler of their claims."""
        from decube.apiserver.handlers import virtual_addresses  # noqa: PLC0415 - optional

        self._virtual_addresses = virtual_addresses.VirtualAddressHandler(
            store, config, self._clock
        )
        self._reserved_addresses.virtual_addresses = config
        return self._virtual_addresses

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
            return await self._pod_streams.handle(target, request)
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
                self.diagnosis.denials.record(user, target)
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
            async with self._huge_writes:
                response = await self._route_write_request(target, request, user)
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
        table = self._reads.written_object_to_table(target, request.query, obj)
        return json_response(table, response.status)

    async def _resolve_path_with_latest_crds(self, request: ApiRequest) -> ResourceRequest | None:
        """Wait for the CRD cache to catch up, then resolve the URL path to a resource again."""
        await self._definitions.wait_for_revision(await self._registry.current_store_revision())
        return resolve_resource_request(
            self._catalogue, request.method, request.path, request.query
        )

    @cached_property
    def _reserved_addresses(self) -> ReservedAddressHandler:
        return ReservedAddressHandler(self._registry.reserved, self.access)

    @cached_property
    def _watch_streams(self) -> WatchStreamHandler:
        from decube.apiserver.watch_stream import handler  # noqa: PLC0415 - only with nodes

        return handler.WatchStreamHandler(self.watch_caches, self._reads, self.access, self._drain)

    @cached_property
    def _monitoring(self) -> MonitoringHandler:
        from decube.apiserver.monitoring import handler  # noqa: PLC0415 - only with nodes

        if (directory := self.monitoring_directory) is None:
            raise path_not_found_error()
        return handler.MonitoringHandler(
            directory, self.access, self._listers, self._catalogue, self._clock
        )

    @cached_property
    def _aggregated_api_handler(self) -> AggregatedApiHandler:
        from decube.apiserver.handlers import aggregated  # noqa: PLC0415 - rarely needed

        return aggregated.AggregatedApiHandler(self.access)

    async def _route_health_version_or_decube_path(  # noqa: C901, PLR0911 - one for each path
        self, request: ApiRequest
    ) -> Response | ChunkedResponse | HijackedResponse:
        """Route a health check, `/version`, or a DeCube-specific endpoint."""
        if request.path.startswith(PROBE_PATHS):
            excluded = [name for name in request.query_values("exclude") if name]
            return health_endpoint_response(
                request.path, self._readiness, excluded, is_verbose="verbose" in request.query
            )
        if request.path.rstrip("/") == "/version":
            return await self._serve_version(request)
        if request.path.startswith((HISTORY_PATH, WHY_PATH, MONITORING_PATH, _CHANGE_PLANS_PATH)):
            return await self._route_inspection_request(request)
        if request.path.startswith(IMAGES_PATH) and self._images is not None:
            return await self._route_image_request(self._images, request)
        if request.path.startswith(_BACKUP_PATHS) and self._backups is not None:
            return await self._route_backup_request(self._backups, request)
        if request.path.startswith(PLAN_PATH) and self._machine_plans is not None:
            return await self._route_machine_plan_request(self._machine_plans, request)
        if request.path.startswith(AGENTS_PATH):
            return await self._route_agent_request(request)
        if (request.method, request.path) == ("GET", NETWORKS_PATH):
            await self.access.authenticate_request(request)
            return json_response(self._registry.networks.to_fields())
        if (request.method, request.path) == ("GET", RESERVED_ADDRESSES_PATH):
            return await self._reserved_addresses.handle(request)
        is_claim = request.method == "POST" and request.path.startswith(VIRTUAL_ADDRESSES_PATH)
        if is_claim and self._virtual_addresses is not None:
            user = await self.access.authenticate_request(request)
            node = request.path.removeprefix(VIRTUAL_ADDRESSES_PATH)
            return await self._virtual_addresses.handle(user, request, node)
        return await self._node_join.handle(request)

    async def _route_agent_request(self, request: ApiRequest) -> ChunkedResponse | HijackedResponse:
        user = await self.access.authenticate_request(request)
        node, rest = authorize_agent_path(user, request)
        if (request.method, rest) == ("POST", "watches"):
            return await self._watch_streams.handle(user, node, request)
        return self._pod_streams.handle_request_from_node_agent(request.method, node, rest)

    async def _route_inspection_request(
        self, request: ApiRequest
    ) -> Response | ChunkedResponse | HijackedResponse:
        user = await self.access.authenticate_request(request)
        await self._flow_control.admit(request, user)
        if request.path.startswith(MONITORING_PATH):
            return await self._monitoring.handle(user, request)
        if request.path == _CHANGE_PLANS_PATH and self.change_plans is not None:
            return await self.change_plans().handle(user, request)
        handler = self.diagnosis if request.path.startswith(WHY_PATH) else self.history
        return await handler.handle(user, request)

    async def _route_image_request(
        self, service: Callable[[], ImageService], request: ApiRequest
    ) -> Response | HijackedResponse:
        user = await self.access.authenticate_request(request)
        await self._flow_control.admit(request, user)
        from decube.apiserver.handlers import images  # noqa: PLC0415 - only with images

        return await images.ImageHandler(service, self.access, self._listers).handle(user, request)

    async def _route_backup_request(
        self, service: Callable[[], BackupService], request: ApiRequest
    ) -> Response | HijackedResponse:
        from decube.apiserver.handlers import backup_repository, backups  # noqa: PLC0415 - optional

        if request.path.startswith(_BACKUP_PATHS[1]):
            return await backup_repository.serve_repository(self._find_backup_session, request)
        user = await self.access.authenticate_request(request)
        await self._flow_control.admit(request, user)
        return await backups.BackupHandler(service, self.access, self._listers).handle(
            user, request
        )

    async def _route_machine_plan_request(
        self, service: Callable[[], MachinePlans], request: ApiRequest
    ) -> Response:
        user = await self.access.authenticate_request(request)
        await self._flow_control.admit(request, user)
        from decube.apiserver.handlers import machine_plans  # noqa: PLC0415 - only with updaters

        return await machine_plans.handle_machine_plan(service, self.access, user, request)

    def _build_write_options(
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
        options = self._build_write_options(target, request, user)
        if target.subresource == "scale":
            content_type = request.header(b"content-type")
            return self._scale.update(target, request.content, content_type, options)
        if target.subresource == "eviction":
            return self._serve_pod_eviction(target, request, options)
        if target.verb in ("delete", "deletecollection"):
            return self._serve_delete_request(target, request, options)
        if target.subresource == "token" or target.kind.group in REVIEW_GROUPS:
            return self._serve_auth_review_or_token_request(target, request, user, options)
        return self._writes.handle(target, request, options)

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
            return self._reads.watch(target, request)
        if target.verb == "list":
            return self._reads.list(target, request)
        return self._reads.get(target, request.query, request.header(b"accept"))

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
