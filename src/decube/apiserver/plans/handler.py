"""Serves `POST /decube/v1/change-plans`: a `PlanBody` in, a `Report` out.

The server that gets the request runs the sandbox as its child process, and only reads the store.
The audit log names the changes, but has no body: manifests can be Secrets.
"""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from typing import TYPE_CHECKING, Annotated, Final

from msgspec.structs import replace

from decube.access.users import ANONYMOUS, tenant_of
from decube.apiserver.http.request import ApiRequest
from decube.apiserver.plans.capture import capture_objects
from decube.apiserver.plans.limits import PlanLimiter, PlanMetrics, sandbox_limits
from decube.apiserver.plans.permissions import ReportFilter, required_permissions
from decube.kit.errors import Exhausted, Invalid
from decube.kit.process.memory_limit import memory_limit_bytes
from decube.kube.errors import StatusError, bad_request
from decube.plans.api import (
    PLANS_PATH,
    PlanBody,
    unexamined,
    unknown,
    with_entries,
    with_unknown_as_harm,
)
from decube.plans.process import run_sandbox
from decube.plans.secret_masks import SecretMask
from decube.plans.types import Identity, PlanRequest, Report
from decube.serving.rest.cluster_routes import RouteCaller
from decube.serving.rest.parameters import Query
from decube.serving.rest.permissions import (
    authorized_by_handler,
)
from decube.serving.rest.routing import post
from decube.serving.rest.streams import interruptible
from decube.serving.rest.transport.connection import is_disconnected, on_disconnect
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from prometheus_client import CollectorRegistry

    from decube.access.users import User
    from decube.apiserver.auth.access_control import ApiServerAccessControl
    from decube.apiserver.http.request_info import ResourceRequest
    from decube.kit.clock import Clock
    from decube.plans.types import ClusterSettings, Subject
    from decube.registry.cache.watch_caches import WatchCacheManager
    from decube.serving.rest.streams import Drain
    from decube.store.protocol import Store

BODY_BYTES_MAX: Final = 3 * 1024 * 1024
_AUDITED_CHANGES_MAX: Final = 10
_UNREADABLE: Final = "is unreadable in the store, so the plan lacks it"


class PlanHandler:
    """Makes plans with the permissions of their users."""

    def __init__(  # noqa: PLR0913 - one argument per dependency
        self,
        store: Store,
        watch_caches: WatchCacheManager,
        access: ApiServerAccessControl,
        *,
        settings: ClusterSettings,
        drain: Drain,
        metrics: CollectorRegistry,
        clock: Clock,
    ) -> None:
        self._store = store
        self._watch_caches = watch_caches
        self._access = access
        self._settings = settings
        self._drain = drain
        self._clock = clock
        self._limits = sandbox_limits(memory_limit_bytes())
        self._limiter = PlanLimiter()
        self._metrics = PlanMetrics(metrics, self._limiter)

    @post(
        PLANS_PATH,
        authorized_by_handler("the permissions that the changes need"),
        deferred_body=PlanBody,
        body_bytes_max=BODY_BYTES_MAX,
        example={"changes": [{"type": "drain", "node": "worker-1"}]},
    )
    async def plan_changes(
        self,
        caller: RouteCaller,
        request: ApiRequest,
        *,
        allow_unknown: Annotated[bool, Query("Else the verdict `unknown` is `harm`.")] = False,
    ) -> Report:
        """Report what some changes would do, without making them."""
        user, result = caller.user, "rejected"
        report: Report | None = None
        try:
            body = await self._read_and_authorize(caller)
            request.release_seat()  # Plans have their own queue, and must not fill the API's.
            with interruptible() as end, self._drain.calls(end):
                on_disconnect(request.scope, end)
                if is_disconnected(request.scope):
                    asyncio.get_running_loop().call_soon(end)
                async with self._limiter.turn(self._tenant_of(user, body)):
                    result = "failed"
                    with self._metrics.durations.time():
                        report = await self._plan(user, body)
                    result = "done"
            if result != "done":
                result = "abandoned"
        finally:
            on_disconnect(request.scope, None)
            self._metrics.results.labels(result).inc()
        if report is None:
            raise StatusError("ServiceUnavailable", "the client has left, or the server stops")
        report = ReportFilter(self._access, user).apply(report, calls_webhooks=body.calls_webhooks)
        return report if allow_unknown else with_unknown_as_harm(report)

    async def _read_and_authorize(self, caller: RouteCaller) -> PlanBody:
        if caller.user is ANONYMOUS:
            raise StatusError("Unauthorized", "a plan needs credentials")
        body = await caller.read_body(PlanBody)
        if not body.changes and not body.survive:
            raise bad_request("the plan has no changes")
        needed = self._required_permissions(caller.user, body)
        audited = (
            f"{target.verb} " + "/".join(filter(None, (target.kind.resource, *target.key)))
            for target in needed[:_AUDITED_CHANGES_MAX]
        )
        caller.set_subject(", ".join(audited))
        for target in needed:
            self._access.authorize(caller.user, target)
        return body

    def _required_permissions(self, user: User, body: PlanBody) -> list[ResourceRequest]:
        needed = required_permissions(self._watch_caches.catalogue, body, self._access, user)
        return list(dict.fromkeys(needed))

    def _tenant_of(self, user: User, body: PlanBody) -> str:
        needed = self._required_permissions(user, body)
        namespaces = (self._access.confining_namespace(user, target) for target in needed)
        return tenant_of(user.name, next(filter(None, namespaces), ""))

    async def _plan(self, user: User, body: PlanBody) -> Report:
        now = self._clock.now()
        revision = (await self._store.range(RangeRequest(range=KeyRange(b"/")))).revision
        await self._watch_caches.definitions.wait_for_revision(revision)
        mask = SecretMask()
        request = PlanRequest(
            changes=mask.apply_to_changes(body.changes),
            survive=body.survive,
            calls_webhooks=body.calls_webhooks,
            user=Identity(name=user.name, groups=user.groups, uid=user.uid, extra=dict(user.extra)),
            settings=self._settings,
            revision=str(revision),
            now=now.strftime("%Y-%m-%dT%H:%M:%SZ"),
        )
        unreadable: list[Subject] = []
        catalogue = self._watch_caches.catalogue
        objects = capture_objects(self._store, catalogue, revision, mask, unreadable)
        try:
            async with aclosing(objects):
                report = await run_sandbox(request, objects, self._limits)
        except Invalid as error:
            raise bad_request(error.message) from error
        except Exhausted as error:  # Not 429, which clients repeat.
            message = f"{error.message}: {error.details['hint']}"
            raise StatusError("RequestEntityTooLarge", message) from error
        return _with_unreadable(report, unreadable)


def _with_unreadable(report: Report, unreadable: list[Subject]) -> Report:
    """Name the objects that the copy lacks. One near a change may be among its victims."""
    touched = {entry.subject.namespace for entry in report.entries}
    near = [item for item in unreadable if touched and item.namespace in ("", *touched)]
    others = [unknown("Unreadable", _UNREADABLE, item) for item in unreadable if item not in near]
    report = replace(report, unknowns=[*report.unknowns, *others])
    return with_entries(report, [unexamined("Unreadable", _UNREADABLE, item) for item in near])
