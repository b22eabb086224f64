"""Handles `delete`, `deletecollection` and the subresource `pods/eviction`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.apiserver.handlers.lists import list_response
from decube.apiserver.handlers.reads import parse_list_query
from decube.apiserver.http.content import negotiate_object_table_or_metadata
from decube.apiserver.http.options import validate_delete_options, validate_list_options
from decube.apiserver.http.responses import (
    ChunkedResponse,
    Response,
    json_response,
    success_status,
    written_object_response,
)
from decube.kit.tasks import for_each_concurrently
from decube.kube.errors import StatusError, bad_request
from decube.kube.kinds import JOBS
from decube.kube.metadata import Object, uid_of
from decube.kube.schema.values import JsonUnmarshalError
from decube.registry.eviction import evict
from decube.registry.options import parse_delete_options
from decube.registry.storage.listing import ListIterator
from decube.registry.storage.versioned_store import store_with_version_conversion

if TYPE_CHECKING:
    from decube.apiserver.http.request import ApiRequest
    from decube.apiserver.http.request_info import QueryParameters, ResourceRequest
    from decube.kit.clock import Clock
    from decube.kube.kinds import ResourceKind
    from decube.registry.options import DeleteOptions, WriteOptions
    from decube.registry.service import Registry
    from decube.registry.webhooks.conversion import CustomResourceConverter
    from decube.store.protocol import Store

_DELETE_COLLECTION_WORKERS: Final = 32
_RETURN_DELETED_OBJECT: Final = frozenset(
    {
        "csidrivers.storage.k8s.io",
        "csinodes.storage.k8s.io",
        "deviceclasses.resource.k8s.io",
        "namespaces",
        "persistentvolumeclaims",
        "persistentvolumes",
        "pods",
        "podtemplates",
        "resourceclaims.resource.k8s.io",
        "resourceclaimtemplates.resource.k8s.io",
        "resourcequotas",
        "resourceslices.resource.k8s.io",
        "serviceaccounts",
        "services",
        "storageclasses.storage.k8s.io",
        "volumeattachments.storage.k8s.io",
        "volumeattributesclasses.storage.k8s.io",
    }
)
"""Resources whose deletion returns the object instead of a `Status`, as typed clients expect."""
_JOBS_ORPHAN_PODS: Final = (
    "child pods are preserved by default when jobs are deleted; set propagationPolicy=Background "
    "to remove them or set propagationPolicy=Orphan to suppress this warning"
)
_PRECONDITIONS: Final = frozenset({"uid", "resourceVersion"})
_CREATED, _ACCEPTED = 201, 202


class DeleteHandler:
    """Deletes single objects and collections."""

    def __init__(
        self, store: Store, registry: Registry, converter: CustomResourceConverter, clock: Clock
    ) -> None:
        self._store = store
        self._converter = converter
        self._clock = clock
        self._registry = registry

    async def handle(
        self,
        target: ResourceRequest,
        request: ApiRequest,
        body: Object,
        write_options: WriteOptions,
    ) -> Response | ChunkedResponse:
        """Serve a `delete` or `deletecollection` request. Raises `StatusError`."""
        options = _parse_delete_options(target, request.query, body)
        if (
            target.kind is JOBS
            and not options.propagation_policy
            and options.orphan_dependents is None
        ):
            write_options.warnings.append(_JOBS_ORPHAN_PODS)
        if target.verb == "deletecollection":
            return await self._delete_collection(target, request, options, write_options)
        kind = target.kind
        deleted, is_gone = await self._registry.delete(kind, *target.key, options, write_options)
        if not is_gone and options.orphan_dependents is False:
            return json_response(deleted, _ACCEPTED)
        if not is_gone or kind.group_resource in _RETURN_DELETED_OBJECT:
            return written_object_response(kind, deleted, write_options.stored_json)
        details = {
            "name": target.name,
            "group": target.kind.group,
            "kind": target.kind.resource,
            "uid": uid_of(deleted),
        }
        details = {name: value for name, value in details.items() if value}
        return json_response({**success_status(), "details": details})

    async def _delete_collection(
        self,
        target: ResourceRequest,
        request: ApiRequest,
        options: DeleteOptions,
        write_options: WriteOptions,
    ) -> Response | ChunkedResponse:
        """Delete all objects that match the request's selectors, and respond with their list.

        To save memory, the deleted objects are not kept, but listed again at the old revision.
        """
        validate_list_options(request.query, is_watch=False)
        negotiate_object_table_or_metadata(request.header(b"accept"))  # A 406 must delete nothing.
        kind, query = target.kind, parse_list_query(target, request.query, self._clock)
        store = store_with_version_conversion(self._store, kind, self._converter)
        listing = ListIterator(store, kind, query)
        while not listing.is_complete:
            keys = [row.key for row in await listing.next_chunk()]
            if query.selection.matches_everything:  # no selector can match an unreadable row
                keys += listing.unreadable
                listing.unreadable.clear()
            await self._delete_objects(kind, keys, options, write_options)
        at_list_revision = msgspec.structs.replace(query, revision=listing.revision)
        deleted = ListIterator(store, kind, at_list_revision)
        return await list_response(kind, deleted, request, self._clock.now())

    async def _delete_objects(
        self,
        kind: ResourceKind,
        keys: list[bytes],
        options: DeleteOptions,
        write_options: WriteOptions,
    ) -> None:
        """Delete objects concurrently. After a rejection, only those in flight are finished."""
        rejections: list[StatusError] = []

        async def delete(key: bytes) -> None:
            if rejections:
                return
            try:
                await self._registry.delete(kind, *kind.parse_key(key), options, write_options)
            except StatusError as error:
                if error.reason != "NotFound":
                    rejections.append(error)

        # kube-apiserver has one worker, and a webhook can rely on it, as to keep the last object.
        is_serial = await self._registry.has_dynamic_admission(kind, write_options)
        workers = 1 if is_serial else _DELETE_COLLECTION_WORKERS
        await for_each_concurrently(keys, delete, at_once=workers)
        if rejections:
            raise rejections[0]


class EvictionHandler:
    """Serves `pods/eviction`, which `kubectl drain` uses."""

    def __init__(self, store: Store, registry: Registry, clock: Clock) -> None:
        self._store = store
        self._registry = registry
        self._clock = clock

    async def handle(
        self, target: ResourceRequest, eviction: Object, write_options: WriteOptions
    ) -> Response:
        """Evict a pod if its PodDisruptionBudget allows it. Raises `StatusError`."""
        sent = eviction.get("metadata") or {}
        if not isinstance(sent, dict) or sent.get("name", target.name) != target.name:
            raise bad_request("name in URL does not match name in Eviction object")
        pod = await self._registry.get(target.kind, *target.key)
        metadata = {**sent, "namespace": target.namespace, "name": target.name}
        eviction = await self._registry.admit_subresource_create(
            target.kind, {**eviction, "metadata": metadata}, write_options
        )
        options = _decode_delete_options(eviction.get("deleteOptions") or {})
        if write_options.is_dry_run:
            options.dry_run = ["All"]
        validate_delete_options(options)
        await evict(self._store, self._registry, self._clock, pod, options)
        return json_response({**success_status(), "code": _CREATED}, _CREATED)


def _parse_delete_options(
    target: ResourceRequest, query: QueryParameters, body: Object
) -> DeleteOptions:
    """Parse and validate `DeleteOptions`. The body overrides the query. Raises `StatusError`."""
    options = _decode_delete_options(body)
    if "gracePeriodSeconds" in query and options.grace_period_seconds is None:
        options.grace_period_seconds = query.get_signed_int("gracePeriodSeconds")
    if not options.propagation_policy and options.orphan_dependents is None:
        options.propagation_policy = query.get("propagationPolicy", "")
        if "orphanDependents" in query:
            options.orphan_dependents = query.get_bool("orphanDependents")
    if "dryRun" in query:
        options.dry_run.append(query["dryRun"])
    if target.name:  # For a collection, `resourceVersion` is an option of its list.
        for name in query.keys() & _PRECONDITIONS:
            options.preconditions.setdefault(name, query[name])
    validate_delete_options(options)
    return options


def _decode_delete_options(sent: Object) -> DeleteOptions:
    try:
        return parse_delete_options(sent)
    except JsonUnmarshalError as error:
        raise bad_request(f"the options of the deletion cannot be read: {error}") from error
