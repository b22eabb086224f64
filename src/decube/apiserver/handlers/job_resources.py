"""Serves get, list and watch of `jobs.decube.io`, and names the command for each write."""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from typing import TYPE_CHECKING, Final

from decube.access.users import ADMINISTRATORS
from decube.apiserver.http.limits import InFlightLimiter
from decube.apiserver.http.options import validate_list_options
from decube.apiserver.http.request_info import parse_request_info, resolve_resource_request
from decube.apiserver.http.responses import (
    ChunkedResponse,
    Response,
    add_warning_headers,
    encode_watch_error_event,
    json_response,
    path_not_found_error,
)
from decube.apiserver.job_resources.kinds import JOB_KINDS, CatalogueWithJobs
from decube.apiserver.job_resources.view import JobView
from decube.kit.errors import Compacted, DecubeError
from decube.kube.errors import StatusError, forbidden, not_found
from decube.model.job_resources import DocumentPage

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator

    from decube.access.users import User
    from decube.apiserver.auth.access_control import ApiServerAccessControl
    from decube.apiserver.http.request import ApiRequest
    from decube.apiserver.http.request_info import QueryParameters, ResourceRequest
    from decube.kit.clock import Clock
    from decube.model.job_resources import Document, JobResources
    from decube.registry.cache.catalogue import KindCatalogue

_PAGE_SIZE: Final = 500
_ITEMS_MAX: Final = 10_000
_PAGES_MAX: Final = 100
"""The limits of one response, also without `limit`."""
_WATCHES_MAX: Final = 256
_WATCHES_PER_USER_MAX: Final = 32
"""Each one watches the store itself."""
_WATCH_S_MAX: Final = 1800
_COMMANDS: Final = {
    ("jobs", "create"): "publish a job with `decube jobs create -f FILE`",
    ("jobs", "update"): "change a job with `decube jobs update -f FILE`",
    ("jobs", "delete"): "delete a job with `decube jobs delete {job}`",
    ("runs", "create"): "start a run with `decube jobs run JOB`",
    (
        "runs",
        "update",
    ): "use `decube jobs cancel {run}`, `decube jobs retry` or `decube jobs approve`",
    (
        "runs",
        "delete",
    ): "stop a run with `decube jobs cancel {run}`; it expires after `jobs.history`",
}


class JobResourceHandler:
    """Serves the resources of `jobs.decube.io`. `catalogue` has them, beside the stored kinds."""

    def __init__(
        self,
        source: JobResources,
        stored: KindCatalogue,
        access: ApiServerAccessControl,
        clock: Clock,
    ) -> None:
        self.catalogue = CatalogueWithJobs(stored, source)
        self._source = source
        self._access = access
        self._clock = clock
        self._watches = InFlightLimiter("watches of jobs", _WATCHES_MAX, _WATCHES_PER_USER_MAX)

    def resolve(self, request: ApiRequest) -> ResourceRequest | None:
        """Return what a request reads; None if it is no resource. Rejects all writes."""
        info = parse_request_info(request.method, request.path, request.query)
        kind = JOB_KINDS.get(info.resource)
        if kind is not None and request.method in ("POST", "PUT", "PATCH", "DELETE"):
            verb = {"POST": "create", "DELETE": "delete"}.get(request.method, "update")
            job = f"{info.namespace}/{info.name or 'NAME'}".removeprefix("/")
            advice = _COMMANDS[kind.shows, verb].format(job=job, run=info.name or "ID")
            raise StatusError("MethodNotAllowed", f"{info.resource} are read-only: {advice}")
        return resolve_resource_request(self.catalogue, request.method, request.path, request.query)

    async def handle(
        self, user: User, target: ResourceRequest, request: ApiRequest
    ) -> Response | ChunkedResponse:
        """Authorize and serve a read. Raises `StatusError` and `DecubeError`."""
        is_unscoped = target.name and target.kind.is_namespaced and not target.namespace
        if is_unscoped or target.namespace == "*":
            raise path_not_found_error()
        self._require_roles_to_apply(user, target)
        if target.verb == "get":
            return await self._get(user, target, request)
        self._access.authorize(user, target, request.query)
        validate_list_options(request.query, is_watch=target.verb == "watch")
        view = JobView(target, request, self._clock)
        if target.verb == "list":
            return await self._list(view, request.query)
        tenant = self._access.tenant_of(user, target)
        request.cleanup_callbacks.enter_context(self._watches.hold_in_flight_slot(tenant))
        is_streamed_list = request.query.get_bool("sendInitialEvents")
        revision = 0 if is_streamed_list else request.query.get_int("resourceVersion")
        timeout_s = min(request.query.get_int("timeoutSeconds") or _WATCH_S_MAX, _WATCH_S_MAX)
        events = self._events(user, view, revision, request.query)
        return ChunkedResponse(self._until_timeout(events, timeout_s), is_endless=True)

    def _require_roles_to_apply(self, user: User, target: ResourceRequest) -> None:
        if self._source.is_only_for_administrators and ADMINISTRATORS not in user.groups:
            reason = "without access control, jobs are only for administrators"
            raise forbidden(target.kind, target.name, f"{reason}: run `decube access init`")

    async def _get(self, user: User, target: ResourceRequest, request: ApiRequest) -> Response:
        view = JobView(target, request, self._clock)
        try:
            self._access.authorize(user, target)
        except StatusError as denial:
            # A role can name the job of a run. The denial must not tell whether there is one.
            is_run = view.scope.resource == "runs"
            run = await self._source.get(view.scope, target.name) if is_run else None
            if run is None:
                raise
            try:
                self._access.authorize(user, target._replace(name=run["spec"].get("job", "")))
            except StatusError:
                raise denial from None
        if (document := await self._source.get(view.scope, target.name)) is None:
            raise not_found(target.kind, target.name)
        return json_response(view.render(document))

    async def _list(self, view: JobView, query: QueryParameters) -> Response:
        limit, token = query.get_int("limit"), query.get("continue", "")
        documents: list[Document] = []
        for _ in range(_PAGES_MAX):
            left = min(limit or _ITEMS_MAX, _ITEMS_MAX) - len(documents)
            try:
                page = await self._source.list(view.scope, min(left, _PAGE_SIZE), token)
            except Compacted as error:
                raise StatusError("Expired", error.message) from error
            matches, token = [*filter(view.matches, page.documents)], page.continue_token
            documents += matches
            if not token or len(matches) >= left:
                break
        response = json_response(view.render_list(DocumentPage(documents, page.revision, token)))
        if token and not limit:
            add_warning_headers(response, ["the list is incomplete: read it in pages, with limit"])
        return response

    async def _events(
        self, user: User, view: JobView, revision: int, query: QueryParameters
    ) -> AsyncGenerator[bytes]:
        """Yield the changes after a revision. Without one, the existing objects come first."""
        token = ""
        while token or not revision:
            page = await self._source.list(view.scope, _PAGE_SIZE, token)
            token, revision = page.continue_token, page.revision
            if "sendInitialEvents" in query and not query.get_bool("sendInitialEvents"):
                break
            yield b"".join(map(view.encode_existing, page.documents))
        if query.get_bool("sendInitialEvents"):
            yield view.encode_bookmark(revision, ends_initial_events=True)
        async with aclosing(self._source.watch(view.scope, revision)) as changes:
            async for change in changes:
                self._require_roles_to_apply(user, view.target)
                yield view.encode_change(change)

    async def _until_timeout(
        self, events: AsyncGenerator[bytes], timeout_s: int
    ) -> AsyncGenerator[bytes]:
        """Pass events on for some time, and end with an `ERROR` event if they fail."""
        deadline_s = self._clock.monotonic_s() + timeout_s
        try:
            async with aclosing(events):
                while (left_s := deadline_s - self._clock.monotonic_s()) > 0:
                    async with asyncio.timeout(left_s):
                        event = await anext(events)
                    yield event
        except TimeoutError, StopAsyncIteration:
            return
        except StatusError as error:
            yield encode_watch_error_event(error)
        except Compacted as error:
            yield encode_watch_error_event(StatusError("Expired", error.message))
        except DecubeError as error:
            yield encode_watch_error_event(StatusError("ServiceUnavailable", error.message))
