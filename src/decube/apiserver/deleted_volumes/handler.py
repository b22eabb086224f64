"""Serves `/decube/v1/deleted-volumes/`, with the permissions of the claims of a namespace.

A volume of an earlier namespace of the same name needs the verb for `persistentvolumes` too.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Annotated, Final, cast

from decube.access.permissions import Permission, Verb
from decube.apiserver.deleted_volumes.agents import NodeTrashes
from decube.apiserver.deleted_volumes.inventory import DeletedVolumeFinder
from decube.apiserver.deleted_volumes.preview import DeletionPreviewer
from decube.apiserver.deleted_volumes.undelete import Requester, Undelete
from decube.kit.tasks import delay_cancellation
from decube.kube.deleted_volumes import DELETED_VOLUMES_PATH, UNDELETE_FOR
from decube.kube.deleted_volumes.types import (
    DeletedVolume,
    DeletedVolumeList,
    DeletionPreview,
    DeletionPreviewRequest,
    UndeleteRequest,
    Undeletion,
)
from decube.kube.errors import StatusError, bad_request
from decube.kube.kinds import PERSISTENT_VOLUMES, ResourceKind
from decube.kube.local_volumes import DELETED_CLAIM
from decube.kube.metadata import CONTROLLER_FIELD_MANAGER, key_of, with_annotations
from decube.registry.options import WriteOptions
from decube.serving.rest.cluster_routes import NamespaceOrAll, RouteCaller
from decube.serving.rest.parameters import Path, Query
from decube.serving.rest.permissions import (
    needs,
    needs_identity,
)
from decube.serving.rest.routing import delete, get, post

if TYPE_CHECKING:
    from decube.apiserver.deleted_volumes.inventory import Candidate, Inventory
    from decube.apiserver.streaming.agent_connections import AgentConnectionBroker
    from decube.kit.clock import Clock
    from decube.kube.api import PersistentVolume
    from decube.registry.cache.listers import ObjectLister
    from decube.registry.service import Registry
    from decube.serving.rest.permissions import RoutePermission

_RESOURCE: Final = "deletedvolumes"
_PATH: Final = DELETED_VOLUMES_PATH + "{namespace}"
_BODY_BYTES_MAX: Final = 2 << 20
_UNDELETE_S_MAX: Final = 60.0

_Volume = Annotated[str, Path(pattern="[-.a-z0-9]{1,253}", example="pvc-1234")]
_Node = Annotated[str, Query("Selects one of several volumes with the same name.")]


def _needs_claims(verb: Verb) -> RoutePermission:
    needed = needs(verb, "persistentvolumeclaims", group="", namespace="path")
    return needed.audited(verb, _RESOURCE)


class DeletedVolumeHandler:
    """The handlers of `decube volumes`. They mostly wait for agents."""

    def __init__(
        self, links: AgentConnectionBroker, listers: ObjectLister, registry: Registry, clock: Clock
    ) -> None:
        self._listers, self._registry, self._clock = listers, registry, clock
        self._trashes = NodeTrashes(links, listers)
        self._finder = DeletedVolumeFinder(self._trashes, listers, clock)

    @get(_PATH, _needs_claims("list"), seat="until-handler")
    async def list_deleted_volumes(
        self, caller: RouteCaller, namespace: NamespaceOrAll
    ) -> DeletedVolumeList:
        """List the deleted volumes that can still be restored."""
        inventory = await self._find(caller, "list", namespace)
        volumes = [candidate.summary for candidate in inventory.candidates]
        return DeletedVolumeList(volumes, inventory.warnings)

    @post(
        _PATH + "/{volume}",
        _needs_claims("create"),
        errors=(404, 409),
        seat="until-handler",
        body_bytes_max=_BODY_BYTES_MAX,
        example={"claim": "data"},
    )
    async def undelete_volume(
        self,
        caller: RouteCaller,
        namespace: NamespaceOrAll,
        volume: _Volume,
        body: UndeleteRequest | None,
        node: _Node = "",
    ) -> Undeletion:
        """Give a deleted volume to a claim."""
        found = _select(await self._find(caller, "create", namespace), volume, node)
        requester = Requester(caller.user, partial(_require, caller))
        objects = self._listers, self._registry
        undelete = Undelete(objects, self._clock, requester, found, body or UndeleteRequest())
        return await delay_cancellation(undelete.run(), _UNDELETE_S_MAX)

    @delete(_PATH + "/{volume}", _needs_claims("delete"), errors=(404, 409), seat="until-handler")
    async def purge_volume(
        self, caller: RouteCaller, namespace: NamespaceOrAll, volume: _Volume, node: _Node = ""
    ) -> DeletedVolume:
        """Erase a deleted volume now."""
        found = _select(await self._find(caller, "delete", namespace), volume, node)
        await self._purge(found)
        return found.summary

    @post(
        DELETED_VOLUMES_PATH + "_",
        needs_identity(
            "any client; it shows what the user may list", lambda _user, _path: True
        ).audited("get", f"{_RESOURCE}/preview"),
        body_bytes_max=_BODY_BYTES_MAX,
        example={"objects": [{"resource": "namespaces", "name": "default"}]},
    )
    async def preview_deletion(
        self, caller: RouteCaller, body: DeletionPreviewRequest
    ) -> DeletionPreview:
        """Return the claims that would go with some objects."""

        def may_list(kind: ResourceKind, namespace: str) -> bool:
            return caller.is_allowed(Permission("list", kind.resource, kind.group), namespace)

        previewer = DeletionPreviewer(self._listers, may_list)
        return DeletionPreview(await previewer.affected_claims(body.objects))

    async def _find(self, caller: RouteCaller, verb: Verb, namespace: str) -> Inventory:
        sees_earlier = caller.is_allowed(Permission(verb, PERSISTENT_VOLUMES.resource, ""))
        return await self._finder.find(namespace, sees_earlier=sees_earlier)

    async def _purge(self, found: Candidate) -> None:
        """Erase a volume. One that still has its PersistentVolume goes when its agent runs."""
        seen, name = found.volume, found.summary.name
        if seen is None:
            await self._trashes.purge(found.summary.node, name)
            return
        if found.summary.is_retained:
            message = f"{name} has the reclaim policy Retain: only an administrator can remove it"
            raise StatusError("Conflict", message)

        def request_erasure(volume: PersistentVolume) -> PersistentVolume:
            if volume["spec"] != seen["spec"]:
                raise StatusError("Conflict", f"{name} has just changed: repeat the command")
            erasure = {UNDELETE_FOR: "0s", DELETED_CLAIM: found.deletion.claim_uid}
            return with_annotations(volume, erasure)

        options = WriteOptions(manager=CONTROLLER_FIELD_MANAGER)
        await self._registry.update(PERSISTENT_VOLUMES, key_of(seen), request_erasure, options)


def _require(caller: RouteCaller, kind: ResourceKind, verb: str, namespace: str) -> None:
    caller.require(Permission(cast("Verb", verb), kind.resource, kind.group), namespace)


def _select(inventory: Inventory, name: str, node: str) -> Candidate:
    matches = [
        candidate
        for candidate in inventory.candidates
        if candidate.summary.name == name and node in ("", candidate.summary.node)
    ]
    if len(matches) > 1:
        raise bad_request(f"several nodes have a deleted volume {name}: add --node")
    if not matches:
        remedy = "; ".join(inventory.warnings) or "see `decube volumes list --deleted`"
        message = f"there is no deleted volume {name}: {remedy}"
        raise StatusError("NotFound", message, kind=_RESOURCE)
    return matches[0]
