"""Serves the change history (timeline) of objects, and reverts an object to an earlier version.

    GET  /decube/v1/history/apis/apps/v1/namespaces/shop/deployments/web    the object's changes
    GET  /decube/v1/history/api/v1/namespaces/shop                          changes in the namespace
    POST /decube/v1/history/apis/apps/v1/namespaces/shop/deployments/web    revert the object

Both methods need the verb `watch`, which also exposes earlier and deleted versions in Kubernetes. A
revert is then authorized, admitted and audited as an ordinary `update` or `create`.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Final

import msgspec

from decube.apiserver.history.entries import TimelineFilter
from decube.apiserver.history.revert import ObjectReverter
from decube.apiserver.history.revision_times import RevisionTimeEstimator
from decube.apiserver.history.timeline import HistoryObjectSelector, TimelineQuery, read_timeline
from decube.apiserver.history.types import RevertRequest
from decube.apiserver.http.request_info import (
    QueryParameters,
    ResourceRequest,
    parse_object_path_after_prefix,
)
from decube.apiserver.http.responses import Response, json_response
from decube.kube.errors import StatusError, bad_request
from decube.kube.kinds import EVENTS, LEASES, NAMESPACES
from decube.registry.storage.versioned_store import store_with_version_conversion

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.access.users import User
    from decube.apiserver.auth.access_control import ApiServerAccessControl
    from decube.apiserver.handlers.writes import WriteHandler
    from decube.apiserver.history.types import Timeline
    from decube.apiserver.http.request import ApiRequest
    from decube.kit.clock import Clock
    from decube.registry.cache.listers import ObjectLister
    from decube.registry.cache.watch_caches import WatchCacheManager
    from decube.registry.options import WriteOptions
    from decube.registry.service import Registry
    from decube.store.protocol import Store

HISTORY_PATH: Final = "/decube/v1/history/"
_LIMIT_DEFAULT: Final = 20
_LIMIT_MAX: Final = 500
_READS_MAX: Final = 2
_READ_TIMEOUT_S: Final = 30
_NOISY_PREFIXES: Final = (EVENTS.key_prefix, LEASES.key_prefix)


class ObjectChangeHistoryHandler:
    """Serves `/decube/v1/history/`: reads an object's past revisions, or reverts it to one."""

    def __init__(  # noqa: PLR0913 - one argument per dependency
        self,
        store: Store,
        registry: Registry,
        watch_caches: WatchCacheManager,
        *,
        listers: ObjectLister,
        access: ApiServerAccessControl,
        writes: WriteHandler,
        write_options: Callable[[ResourceRequest, ApiRequest, User], WriteOptions],
        clock: Clock,
    ) -> None:
        self.revision_times = RevisionTimeEstimator(registry.current_store_revision, clock)
        self._store = store
        self._registry = registry
        self._watch_caches = watch_caches
        self._converter = listers.converter
        self._access = access
        self._writes = writes
        self._write_options = write_options
        self._reads = asyncio.Semaphore(_READS_MAX)

    async def handle(self, user: User, request: ApiRequest) -> Response:
        """Return an object's change history (GET), or revert it (POST). Raises `StatusError`."""
        if request.method not in ("GET", "POST"):
            raise StatusError("MethodNotAllowed", "GET reads a timeline, and POST reverts")
        target = await self._resource_request_from_history_url(request)
        if request.method == "GET":
            request.audited_target = target
            return json_response(await self._read_change_history(user, target, request.query))
        return await self._revert_object(user, target, request)

    async def _resource_request_from_history_url(self, request: ApiRequest) -> ResourceRequest:
        caches = self._watch_caches
        # The cache may not have a CustomResourceDefinition that was just created.
        await caches.definitions.wait_for_revision(await self._registry.current_store_revision())
        target = parse_object_path_after_prefix(caches.catalogue, request.path, HISTORY_PATH)
        if "/" in target.namespace + target.name:
            raise bad_request('a name may not contain "/"')
        return target

    async def _read_change_history(
        self, user: User, target: ResourceRequest, query: QueryParameters
    ) -> Timeline:
        is_namespace = target.kind is NAMESPACES
        sources = [HistoryObjectSelector(target.kind, *target.key)]
        sources += self._kinds_shown_in_namespace_history(target.name) if is_namespace else []
        denials = {source: self._history_authorization_error(user, source) for source in sources}
        allowed = [source for source in sources if denials[source] is None]
        if not allowed and (denial := denials[sources[0]]):
            raise denial
        shown = TimelineFilter(
            query.get_bool("status"), query.get_bool("dependents") or not is_namespace
        )
        limit = min(query.get_int("limit") or _LIMIT_DEFAULT, _LIMIT_MAX)
        page = TimelineQuery(allowed, shown, limit, query.get("continue", ""))
        try:
            async with asyncio.timeout(_READ_TIMEOUT_S), self._reads:
                timeline = await read_timeline(self._store, self.revision_times, page)
        except TimeoutError:
            message = f"the store did not replay its history within {_READ_TIMEOUT_S} s: try again"
            raise StatusError("Timeout", message) from None
        forbidden = [source.kind.group_resource for source in sources if denials[source]]
        return msgspec.structs.replace(timeline, forbidden_resources=sorted(forbidden))

    def _kinds_shown_in_namespace_history(self, namespace: str) -> list[HistoryObjectSelector]:
        """Return the kinds that a namespace's change history covers: all but Events and Leases."""
        catalogue = self._watch_caches.catalogue
        return [
            HistoryObjectSelector(kind, namespace)
            for kind in catalogue
            if kind.is_namespaced
            and "watch" in kind.verbs
            and kind.key_prefix not in _NOISY_PREFIXES
            and catalogue.find_by_storage_prefix(kind.key_prefix) is kind
        ]

    def _history_authorization_error(
        self, user: User, source: HistoryObjectSelector
    ) -> StatusError | None:
        """Return the Forbidden error if a user may not `watch` these objects, else None."""
        try:
            self._access.authorize(
                user, ResourceRequest(source.kind, "watch", source.namespace, source.name)
            )
        except StatusError as error:
            return error
        return None

    async def _revert_object(
        self, user: User, target: ResourceRequest, request: ApiRequest
    ) -> Response:
        target = request.audited_target = target._replace(verb="update")
        source = HistoryObjectSelector(target.kind, *target.key)
        if denial := self._history_authorization_error(user, source):
            raise denial
        try:
            body = msgspec.json.decode(await request.read_body(), type=RevertRequest)
        except msgspec.DecodeError as error:
            raise bad_request(f"the body is not a request to revert: {error}") from error
        await self._watch_caches.wait_until_synced(target.kind)
        store = store_with_version_conversion(self._store, target.kind, self._converter)
        revert = ObjectReverter(store, self._registry, source, body)
        if not await revert.is_object_deleted():
            self._access.authorize(user, target)
            return json_response(
                await revert.revert_existing_object(self._write_options(target, request, user))
            )
        request.audited_target = target._replace(verb="create")
        # As for any create, a rule with `resourceNames` does not allow it.
        collection = target._replace(verb="create", name="")
        self._access.authorize(user, collection)
        options = self._write_options(collection, request, user)
        create = partial(self._writes.create_object, collection, options=options)
        return json_response(await revert.recreate_deleted_object(create))
