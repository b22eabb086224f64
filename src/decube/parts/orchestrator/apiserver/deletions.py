"""Deletes objects as requests want it: one, or all that a list would have."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.parts.orchestrator.apiserver.answers import Answer, Pieces, json_answer
from decube.parts.orchestrator.apiserver.lists import list_answer
from decube.parts.orchestrator.apiserver.parameters import check_delete_options
from decube.parts.orchestrator.apiserver.reading import list_query
from decube.parts.orchestrator.apiserver.writing import is_dry_run
from decube.parts.orchestrator.model.errors import StatusError, bad_request
from decube.parts.orchestrator.registry.options import parse_delete_options
from decube.parts.orchestrator.registry.storage.listing import Listing

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.apiserver.bodies import Body
    from decube.parts.orchestrator.apiserver.incoming import Incoming
    from decube.parts.orchestrator.apiserver.request import Query, Target
    from decube.parts.orchestrator.registry.options import DeleteOptions, WriteOptions
    from decube.parts.orchestrator.registry.service import Registry
    from decube.store.protocol import Store

_RETURNED: Final = frozenset(
    {
        "csidrivers.storage.k8s.io",
        "csinodes.storage.k8s.io",
        "namespaces",
        "persistentvolumeclaims",
        "persistentvolumes",
        "pods",
        "podtemplates",
        "resourcequotas",
        "serviceaccounts",
        "services",
        "storageclasses.storage.k8s.io",
        "volumeattachments.storage.k8s.io",
        "volumeattributesclasses.storage.k8s.io",
    }
)
"""The kinds whose deletion returns the object, which clients with strict types expect."""


class Deletions:
    """Serves requests that delete objects."""

    def __init__(self, store: Store, resources: Registry, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._resources = resources

    async def answer(
        self, target: Target, request: Incoming, body: Body, client: WriteOptions
    ) -> Answer | Pieces:
        """Serve a request. Raises `StatusError`."""
        options = _options(request.query, body)
        if target.verb == "deletecollection":
            return await self._delete_all(target, request, options, client)
        kind = target.kind
        item, is_gone = await self._resources.delete(kind, *target.place, options, client)
        if not is_gone or kind.group_resource in _RETURNED:
            return json_answer(item)
        details = {
            "name": target.name,
            "group": target.kind.group,
            "kind": target.kind.resource,
            "uid": item["metadata"]["uid"],
        }
        return json_answer(
            {
                "kind": "Status",
                "apiVersion": "v1",
                "metadata": {},
                "status": "Success",
                "details": {name: value for name, value in details.items() if value},
            }
        )

    async def _delete_all(
        self, target: Target, request: Incoming, options: DeleteOptions, client: WriteOptions
    ) -> Answer | Pieces:
        """Delete what a list with the same query has, and answer with that list.

        The objects are read again for the answer: thousands of them would need too much memory.
        """
        kind, query = target.kind, list_query(target, request.query)
        listing = Listing(self._store, kind, query)
        while not listing.is_complete:
            keys = [row.key for row in await listing.next()]
            if query.selection.is_everything:  # no selector can match an unreadable row
                keys += listing.unreadable
                listing.unreadable.clear()
            for key in keys:
                try:
                    await self._resources.delete(kind, *kind.parse_key(key), options, client)
                except StatusError as error:
                    if error.reason != "NotFound":
                        raise
        before = msgspec.structs.replace(query, revision=listing.revision)
        deleted = Listing(self._store, kind, before)
        return await list_answer(kind, deleted, request, self._clock.now())


def _options(query: Query, body: Body) -> DeleteOptions:
    """Read the options of a deletion in its body and URL. Raises `StatusError`."""
    try:
        options = parse_delete_options(body.object())
    except msgspec.ValidationError as error:
        raise bad_request(f"the options of the deletion cannot be read: {error}") from error
    if "gracePeriodSeconds" in query:
        options.grace_period_seconds = query.number("gracePeriodSeconds")
    options.propagation_policy = query.get("propagationPolicy", options.propagation_policy)
    if "orphanDependents" in query:
        options.orphan_dependents = query.flag("orphanDependents")
    check_delete_options(options)
    if query.get("dryRun"):
        options.dry_run.append(query["dryRun"])
    is_dry_run(options.dry_run)
    return options
