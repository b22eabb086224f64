"""Creates the objects of a backup through the API, as the user who has asked for the restore."""

from __future__ import annotations

import asyncio
import json
from collections import Counter
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.backups.server.restoring.plan import (
    RestorePlan,
    Write,
    describe_lost_address,
    reference_of,
)
from decube.client.kubernetes.errors import (
    TRANSIENT_ERRORS,
    MissingDependency,
    QuotaPending,
    WebhookFailed,
)
from decube.client.kubernetes.permissions import is_allowed
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import AlreadyExists, Conflict, DecubeError, Denied, Invalid, NotFound
from decube.object_transfer.addresses import YIELD_S, load_balancer_ports
from decube.object_transfer.cleaning import clean
from decube.object_transfer.holds import release_patch
from decube.object_transfer.items import CRD, OWNERS, Item, Key, merged
from decube.object_transfer.reading import get_item

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.discovery import ApiResource
    from decube.client.kubernetes.resource import Object

_RETRIES_MAX: Final = 6
_RETRIES: Final = BackoffPolicy(initial_s=0.05, max_s=4.0, factor=2.7, jitter=0)
"""The six delays add up to about eight seconds."""


def split_owners(items: Sequence[Item]) -> tuple[list[Item], dict[str, list[Object]]]:
    """Return the objects of a backup without their saved owners, and those by `reference_of`."""
    owners = {
        reference_of(item): json.loads(item.annotations[OWNERS])
        for item in items
        if OWNERS in item.annotations
    }
    unmarked = {"metadata": {"annotations": {OWNERS: None}}}
    return [item.with_object(merged(item.obj, unmarked)) for item in items], owners


class ObjectWriter:
    """Writes objects one by one. A failure is noted in `errors`, and does not stop the others."""

    def __init__(
        self, admin: KubernetesClient, user: KubernetesClient, source: str, plan: RestorePlan
    ) -> None:
        self._admin, self._user, self._source, self._plan = admin, user, source, plan
        self._readable: dict[ApiResource, bool] = {}
        self._failed_crds: set[str] = set()
        self._new_ports: set[str] = set()
        self.counts: Counter[str] = Counter(kept=plan.kept)
        self.errors: list[str] = []
        self.differing: list[Item] = []
        """The objects that exist in another form, and were not to be replaced."""

    async def write(self, write: Write) -> None:
        """Create an object, or replace it if that is planned and changes something."""
        item = write.item
        try:
            if f"{item.kind.plural}.{item.kind.group}" in self._failed_crds:
                raise NotFound("its CustomResourceDefinition is missing")
            await self._yield_ports(item)
            self.counts[await self._write_with_retries(write)] += 1
        except DecubeError as error:
            if isinstance(error, Denied) and write.is_optional:
                self._plan.held_back.setdefault(reference_of(item), "you may not change it")
                return
            self.errors.append(f"{item.kind.name.lower()} {item.name}: {error.message}")
            self._failed_crds |= {item.name} if item.type == CRD else set()

    async def link_owners(
        self,
        saved_items: Sequence[Item],
        owners: Mapping[str, list[Object]],
        requested: Sequence[Item],
        existing: Collection[Key],
    ) -> None:
        """Give new objects those of their owners that are in the backup, with the new uids."""
        by_name = {
            (item.kind.resource.api_version, item.kind.name, item.name): item
            for item in saved_items
        }
        for item in requested:
            references = []
            for saved in () if item.key in existing else owners.get(reference_of(item), ()):
                known = by_name.get((saved["apiVersion"], saved["kind"], saved["name"]))
                if known and (owner := await get_item(self._admin, known)):
                    references.append({**saved, "uid": owner.uid})
            current = await get_item(self._admin, item) if references else None
            if current is None or current.owners:
                continue
            patch = {"metadata": {"ownerReferences": references}}
            try:
                await self._user.patch(item.kind.resource, item.namespace, item.name, patch)
            except DecubeError as error:
                self._plan.notes.append(f"{reference_of(item)} lacks its owners: {error.message}")

    async def _yield_ports(self, item: Item) -> None:
        """Keep the order of a backup, which is that in which load balancers got their ports."""
        if not self._new_ports.isdisjoint(ports := load_balancer_ports(item)):
            await asyncio.sleep(YIELD_S)
            self._new_ports.clear()
        self._new_ports.update(ports)

    async def _write_with_retries(self, write: Write) -> str:
        backoff = Backoff(_RETRIES)
        for _ in range(_RETRIES_MAX):
            try:
                return await self._write(write)
            except DecubeError as error:
                if not _may_pass(error):
                    raise
            await backoff.pause()
        return await self._write(write)

    async def _write(self, write: Write) -> str:
        item, current = write.item, await get_item(self._admin, write.item)
        if current is not None:
            if current.get("metadata", "deletionTimestamp"):
                raise Invalid("it is still being deleted: `decube why` says what it waits for")
            if _is_same(current, item):
                return "kept"
            if not write.replaces:
                self.differing.append(item)
                return "kept"
        await self._require_readable(item.kind)
        try:
            await self._send(item, current)
        except Invalid:
            # Its address may be taken or out of range, or the cluster lacks its IP family.
            if item.type != "Service" or not (fixed := _fixed_addresses(item)):
                raise
            unfixed = merged(item.obj, {"spec": dict.fromkeys(fixed)})
            await self._send(item.with_object(unfixed), current)
            self._plan.notes.append(describe_lost_address(item))
        return "replaced" if current else "created"

    async def _send(self, item: Item, current: Item | None) -> None:
        metadata = {**item.obj["metadata"]}
        managers = metadata.pop("managedFields", None)
        if current:
            for name in ("resourceVersion", "ownerReferences", "finalizers"):
                metadata[name] = current.get("metadata", name)
        path = item.path() if current else item.kind.resource.path(item.namespace)
        body = {**item.obj, "metadata": metadata}
        await self._user.call("PUT" if current else "POST", path, body)
        if managers:
            patch = {"metadata": {"managedFields": managers}}
            with suppress(DecubeError):  # The object is complete without them.
                await self._user.patch(item.kind.resource, item.namespace, item.name, patch)

    async def _require_readable(self, kind: ApiResource) -> None:
        """Raise `Denied` if a copy would show the user more than the original does."""
        if kind.is_namespaced and kind not in self._readable:
            self._readable[kind] = await is_allowed(
                self._user, "list", kind.plural, self._source, kind.group
            )
        if not self._readable.get(kind, True):
            raise Denied(f"you may not list {kind.plural} in {self._source}")


def _fixed_addresses(service: Item) -> list[str]:
    fields = ("clusterIP", "ipFamilies")
    return [field for field in fields if service.get("spec", field) not in (None, "None")]


def _is_same(current: Item, saved: Item) -> bool:
    return release_patch(current) == release_patch(saved) and clean(current).obj == clean(saved).obj


def _may_pass(error: DecubeError) -> bool:
    """Return whether to retry: a CRD, a default account or a quota's status takes a moment."""
    if isinstance(error, Denied):
        return isinstance(error, (MissingDependency, QuotaPending))
    passing = (Conflict, AlreadyExists, NotFound, *TRANSIENT_ERRORS)
    return isinstance(error, passing) and not isinstance(error, WebhookFailed)
