"""Classifies each request by FlowSchema and gives it a seat, like `WithPriorityAndFairness`.

Every server applies the limits on its own. Until the leader has created the default objects, no
request has a class or a limit.
"""

from __future__ import annotations

from collections import Counter
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.access.users import tenant_of
from decube.apiserver.flow_control.matching import RequestDigest, matches_flow_schema
from decube.apiserver.flow_control.priority_levels import PriorityLevel, SeatAllocator
from decube.apiserver.http.request_info import parse_request_info
from decube.kube.errors import StatusError
from decube.kube.flow_control import EXEMPT, MANDATORY_NAMES
from decube.kube.kinds import FLOW_SCHEMAS, PRIORITY_LEVEL_CONFIGURATIONS
from decube.kube.metadata import annotations_of, name_of, uid_of
from decube.registry.storage.rows import decode_stored_object
from decube.registry.strategies.lookup import strategy_for_kind
from decube.registry.upgrade_marks import INACTIVE

if TYPE_CHECKING:
    from decube.access.users import User
    from decube.apiserver.http.request import ApiRequest
    from decube.kit.clock import Clock
    from decube.kit.prometheus_text import MetricsPage
    from decube.kube.api import FlowSchemaSpec, PriorityLevelConfiguration
    from decube.registry.cache.watch_caches import WatchCacheManager

_CACHED_MAX: Final = 32_768
"""Each of 5,000 idle agents repeats three kinds of requests."""
_NAMESPACE_LENGTH_MAX: Final = 63
_METRIC: Final = "apiserver_flowcontrol_"


class FlowSchemaWithPriorityLevel(NamedTuple):
    """A FlowSchema, its priority level, and their `X-Kubernetes-PF-*` response headers."""

    schema_name: str
    spec: FlowSchemaSpec
    level_name: str
    level: PriorityLevel
    headers: tuple[tuple[bytes, bytes], ...]


class FlowControlFilter:
    """Admits requests according to the cached FlowSchemas and PriorityLevelConfigurations."""

    def __init__(self, caches: WatchCacheManager, clock: Clock) -> None:
        self._schemas = caches.for_kind(FLOW_SCHEMAS).cache
        self._levels = caches.for_kind(PRIORITY_LEVEL_CONFIGURATIONS).cache
        self._changes = 0
        self._seats = SeatAllocator(clock)
        self._classes: list[FlowSchemaWithPriorityLevel] = []
        self._cached: dict[tuple[object, ...], FlowSchemaWithPriorityLevel] = {}
        self._rejections: Counter[tuple[str, str, str]] = Counter()

    async def admit(self, request: ApiRequest, user: User) -> None:
        """Wait for a concurrency seat, which the request must release. Raises `StatusError`."""
        request_class = self._classify_request(request, user)
        if request_class is None:
            return
        request.flow_control_headers = request_class.headers
        if not self._seats.try_acquire_seat(request_class.level):
            await self._wait_for_seat(request_class, _build_request_digest(request, user))
        request.seat_releaser = partial(self._seats.release, request_class.level)

    def add_priority_level_metrics(self, page: MetricsPage) -> None:
        """Add each priority level's seats, load and rejections to a Prometheus metrics page."""
        self._reload_flow_control_config()
        levels = [({"priority_level": name}, level) for name, level in self._seats.levels.items()]
        for name, help_text, attribute in (
            ("nominal_limit_seats", "Seats that a priority level owns", "nominal_seats"),
            ("current_executing_requests", "Requests that have a seat", "executing"),
            ("current_inqueue_requests", "Requests that wait for a seat", "waiting"),
        ):
            samples = [(labels, getattr(level, attribute)) for labels, level in levels]
            page.add(_METRIC + name, help_text, samples)
        rejections = [
            ({"flow_schema": schema, "priority_level": level, "reason": reason}, count)
            for (schema, level, reason), count in self._rejections.items()
        ]
        page.add(f"{_METRIC}rejected_requests_total", "Requests that got no seat", rejections)

    def _classify_request(
        self, request: ApiRequest, user: User
    ) -> FlowSchemaWithPriorityLevel | None:
        if self._changes != self._schemas.changes + self._levels.changes:
            self._reload_flow_control_config()
        target = request.target
        # Only keys of a bounded size are cached, and these are nearly all requests.
        if (
            target is None
            or len(namespace := target.authorization_namespace) > _NAMESPACE_LENGTH_MAX
        ):
            return self._find_matching_flow_schema(_build_request_digest(request, user))
        key = (
            user.name,
            user.groups,
            target.verb,
            target.kind.group_resource,
            target.subresource,
            namespace,
        )
        found = self._cached.get(key)
        if found is None and (
            found := self._find_matching_flow_schema(_build_request_digest(request, user))
        ):
            if len(self._cached) >= _CACHED_MAX:
                self._cached.clear()
            self._cached[key] = found
        return found

    def _find_matching_flow_schema(
        self, digest: RequestDigest
    ) -> FlowSchemaWithPriorityLevel | None:
        return next(
            (
                flow_class
                for flow_class in self._classes
                if matches_flow_schema(digest, flow_class.spec)
            ),
            None,
        )

    async def _wait_for_seat(
        self, request_class: FlowSchemaWithPriorityLevel, digest: RequestDigest
    ) -> None:
        schema, level = request_class.schema_name, request_class.level_name
        method = request_class.spec.get("distinguisherMethod", {}).get("type", "")
        flows = {"ByUser": tenant_of(digest.user), "ByNamespace": digest.namespace}
        flow = schema, flows.get(method, "")
        if reason := await self._seats.wait_for_seat_or_rejection_reason(request_class.level, flow):
            self._rejections[schema, level, reason] += 1
            message = (
                f'too many requests: the priority level "{level}" of the FlowSchema "{schema}" '
                f"has no free seat ({reason}); try again later"
            )
            raise StatusError("TooManyRequests", message, retryAfterSeconds=1)

    def _reload_flow_control_config(self) -> None:
        if self._changes == (changes := self._schemas.changes + self._levels.changes):
            return
        self._changes = changes
        stored = (_decode_priority_level(entry.row.value) for entry in self._levels.entries())
        levels = {name_of(level): level for level in stored}
        self._seats.configure({name: level["spec"] for name, level in levels.items()})
        self._classes, self._cached = [], {}
        rows = (entry.row.value for entry in self._schemas.entries())
        schemas = [decode_stored_object(FLOW_SCHEMAS, value, 0) for value in rows]
        if not any(name_of(schema) in MANDATORY_NAMES for schema in schemas):
            return  # No upgraded server has led yet, and marked the schemas that stay inactive.
        for schema in schemas:
            if INACTIVE in annotations_of(schema):
                continue
            spec = schema.get("spec", {})
            if (name := spec.get("priorityLevelConfiguration", {}).get("name", "")) in levels:
                headers = (
                    (b"x-kubernetes-pf-flowschema-uid", uid_of(schema).encode()),
                    (b"x-kubernetes-pf-prioritylevel-uid", uid_of(levels[name]).encode()),
                )
                level = self._seats.levels[name]
                self._classes.append(
                    FlowSchemaWithPriorityLevel(name_of(schema), spec, name, level, headers)
                )
        self._classes.sort(key=_flow_schema_precedence_key)


def _decode_priority_level(value: bytes) -> PriorityLevelConfiguration:
    """Decode a stored PriorityLevelConfiguration, and fill in any missing defaults."""
    level = decode_stored_object(PRIORITY_LEVEL_CONFIGURATIONS, value, 0)
    level.setdefault("spec", {})
    strategy_for_kind(PRIORITY_LEVEL_CONFIGURATIONS).set_defaults(level)
    return level


def _flow_schema_precedence_key(
    request_class: FlowSchemaWithPriorityLevel,
) -> tuple[bool, int, str]:
    # Earlier releases accepted any precedence, but none may come before the schema `exempt`.
    name, precedence = request_class.schema_name, request_class.spec.get("matchingPrecedence")
    return name != EXEMPT, precedence or 1000, name


def _build_request_digest(request: ApiRequest, user: User) -> RequestDigest:
    if (target := request.target) is not None:
        kind = target.kind
        named = (kind.group, kind.resource, target.subresource, target.authorization_namespace)
        return RequestDigest(user.name, user.groups, target.verb, *named)
    info = parse_request_info(request.method, request.path, request.query)
    named = (info.group, info.resource, info.subresource, info.namespace)
    return RequestDigest(user.name, user.groups, info.verb, *named, request.path)
