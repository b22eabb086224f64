"""Serves the change history (timeline) of objects, and reverts an object to an earlier version.

    GET  /decube/v1/history/apis/apps/v1/namespaces/shop/deployments/web    the object's changes
    GET  /decube/v1/history/api/v1/namespaces/shop                          changes in the namespace
    POST /decube/v1/history/apis/apps/v1/namespaces/shop/deployments/web    revert the object

Both methods need the verb `watch`, which also exposes earlier and deleted versions in Kubernetes. A
revert is then authorized, admitted and audited as an ordinary `update` or `create`. For a user
with that verb only in the namespace, its history begins with its creation.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Annotated, Final

import msgspec

from decube.access.users import tenant_of
from decube.apiserver.history.entries import TimelineFilter
from decube.apiserver.history.revert import ObjectReverter
from decube.apiserver.history.timeline import HistoryObjectSelector, TimelineQuery, read_timeline
from decube.apiserver.history.types import RevertRequest, RevertResult, Timeline
from decube.apiserver.http.limits import SharedTurns
from decube.apiserver.http.request import ApiRequest
from decube.apiserver.http.request_info import (
    ResourceRequest,
    parse_object_path_after_prefix,
)
from decube.kube.errors import StatusError, bad_request
from decube.kube.kinds import EVENTS, LEASES, NAMESPACES, PERSISTENT_VOLUME_CLAIMS
from decube.objects.namespace_start import read_namespace_start
from decube.registry.storage.versioned_store import store_with_version_conversion
from decube.serving.rest.cluster_routes import RouteCaller
from decube.serving.rest.parameters import ContinueToken, Path, Query
from decube.serving.rest.permissions import authorized_by_handler
from decube.serving.rest.routing import get, post

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.access.users import User
    from decube.apiserver.auth.access_control import ApiServerAccessControl
    from decube.apiserver.deleted_volumes.claim_restorer import ClaimRestorer
    from decube.apiserver.handlers.writes import WriteHandler
    from decube.apiserver.history.revision_times import RevisionTimeEstimator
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

_ObjectPath = Annotated[
    str, Path("Of an object or a Namespace.", example="api/v1/namespaces/default/configmaps/web")
]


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
        revision_times: RevisionTimeEstimator,
        claims: ClaimRestorer,
    ) -> None:
        self._claims = claims
        self._revision_times = revision_times
        self._store = store
        self._registry = registry
        self._watch_caches = watch_caches
        self._converter = listers.converter
        self._access = access
        self._writes = writes
        self._write_options = write_options
        self._reads = SharedTurns(_READS_MAX, per_tenant_max=1)

    @get(
        HISTORY_PATH + "{path:path}", authorized_by_handler("`watch` of the object"), errors=(404,)
    )
    async def get_history(  # noqa: PLR0913 - one argument per parameter
        self,
        caller: RouteCaller,
        request: ApiRequest,
        path: _ObjectPath,
        *,
        status: Annotated[bool, Query("Also changes of the status.")] = False,
        dependents: Annotated[bool, Query("In a namespace, also objects with an owner.")] = False,
        limit: Annotated[int, Query(f"0 means {_LIMIT_DEFAULT}.", maximum=_LIMIT_MAX)] = 0,
        token: ContinueToken = "",
    ) -> Timeline:
        """Return the changes of an object, or of the objects in a namespace."""
        target = request.audited_target = await self._resource_request_from_history_url(path)
        shown = TimelineFilter(status, dependents or target.kind is not NAMESPACES)
        return await self._read_change_history(caller.user, target, shown, limit, token)

    @post(
        HISTORY_PATH + "{path:path}",
        authorized_by_handler("`watch` of the object, and `update` or for a deleted one `create`"),
        errors=(404, 409),
        deferred_body=RevertRequest,
        example={"revision": 12},
    )
    async def revert_object(
        self, caller: RouteCaller, request: ApiRequest, path: _ObjectPath
    ) -> RevertResult:
        """Revert an object to an earlier revision. It takes the options of a write."""
        user, target = caller.user, await self._resource_request_from_history_url(path)
        target = request.audited_target = target._replace(verb="update")
        source = HistoryObjectSelector(target.kind, *target.key)
        if denial := self._history_authorization_error(user, source):
            raise denial
        body = await caller.read_body(RevertRequest)
        await self._watch_caches.wait_until_synced(target.kind)
        store = store_with_version_conversion(self._store, target.kind, self._converter)
        start = await self._find_start(self._confining_namespace(user, [source]))
        revert = ObjectReverter(store, self._registry, source, body, start)
        if not await revert.is_object_deleted():
            self._access.authorize(user, target)
            return await revert.revert_existing_object(self._write_options(target, request, user))
        request.audited_target = target._replace(verb="create")
        # As for any create, a rule with `resourceNames` does not allow it.
        collection = target._replace(verb="create", name="")
        self._access.authorize(user, collection)
        options = self._write_options(collection, request, user)
        create = partial(self._writes.create_object, collection, options=options)
        if target.kind is PERSISTENT_VOLUME_CLAIMS:
            create = partial(
                self._claims.restore,
                caller=caller,
                namespace=target.namespace,
                create=create,
                is_dry_run=options.is_dry_run,
            )
        return await revert.recreate_deleted_object(create)

    async def _resource_request_from_history_url(self, path: str) -> ResourceRequest:
        caches = self._watch_caches
        # The cache may not have a CustomResourceDefinition that was just created.
        await caches.definitions.wait_for_revision(await self._registry.current_store_revision())
        target = parse_object_path_after_prefix(caches.catalogue, path, HISTORY_PATH)
        if "/" in target.namespace + target.name:
            raise bad_request('a name may not contain "/"')
        return target

    async def _read_change_history(
        self, user: User, target: ResourceRequest, shown: TimelineFilter, limit: int, token: str
    ) -> Timeline:
        sources = [HistoryObjectSelector(target.kind, *target.key)]
        if target.kind is NAMESPACES:
            sources += self._kinds_shown_in_namespace_history(target.name)
        denials = {source: self._history_authorization_error(user, source) for source in sources}
        allowed = [source for source in sources if denials[source] is None]
        if not allowed and (denial := denials[sources[0]]):
            raise denial
        namespace = self._confining_namespace(user, allowed)
        limit = min(limit or _LIMIT_DEFAULT, _LIMIT_MAX)
        page = TimelineQuery(allowed, shown, limit, token, await self._find_start(namespace))
        tenant = tenant_of(user.name, namespace)
        try:
            async with asyncio.timeout(_READ_TIMEOUT_S), self._reads.turn(tenant):
                timeline = await read_timeline(self._store, self._revision_times, page)
        except TimeoutError:
            message = f"the store did not replay its history within {_READ_TIMEOUT_S} s: try again"
            raise StatusError("Timeout", message) from None
        forbidden = [source.kind.group_resource for source in sources if denials[source]]
        return msgspec.structs.replace(timeline, forbidden_resources=sorted(forbidden))

    def _confining_namespace(self, user: User, sources: Sequence[HistoryObjectSelector]) -> str:
        """Return the namespace of some objects, unless the user may watch them in all."""
        namespaces = (self._access.confining_namespace(user, _watch_of(item)) for item in sources)
        return next(filter(None, namespaces), "")

    async def _find_start(self, namespace: str) -> int:
        return (await read_namespace_start(self._store, namespace)).revision if namespace else 0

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
            self._access.authorize(user, _watch_of(source))
        except StatusError as error:
            return error
        return None


def _watch_of(source: HistoryObjectSelector) -> ResourceRequest:
    return ResourceRequest(source.kind, "watch", source.namespace, source.name)
