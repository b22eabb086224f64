"""Creates, reads, changes and deletes objects.

Each write is one transaction that compares the revision of the object, so it changes exactly the
version that it was computed from. An object in a namespace is created only while that exists.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, cast

import msgspec

from decube.kit.offload import offload
from decube.model.timestamps import rfc3339
from decube.parts.orchestrator.model.errors import bad_request, conflict, forbidden, not_found
from decube.parts.orchestrator.model.field_errors import FieldErrors
from decube.parts.orchestrator.model.kinds import (
    PRIORITY_CLASSES,
    RESOURCE_QUOTAS,
    ObjectT,
    built_in_kinds,
)
from decube.parts.orchestrator.registry.admission.attributes import AdmissionAttributes
from decube.parts.orchestrator.registry.admission.chain import Admission
from decube.parts.orchestrator.registry.admission.plugins.node_restriction import check_node
from decube.parts.orchestrator.registry.batches import update_many
from decube.parts.orchestrator.registry.binding import bind
from decube.parts.orchestrator.registry.cel.evaluator import CelEvaluator
from decube.parts.orchestrator.registry.cel_validation import RuleChecks
from decube.parts.orchestrator.registry.creation import Creation
from decube.parts.orchestrator.registry.decoding import decode_request_object
from decube.parts.orchestrator.registry.deletion import Deletion, is_finished
from decube.parts.orchestrator.registry.field_manager import is_unchanged, track_update
from decube.parts.orchestrator.registry.full_store import (
    advances_deletion,
    delete_contents,
    require_removable,
)
from decube.parts.orchestrator.registry.options import (
    DeleteOptions,
    WriteOptions,
    encode_delete_options,
)
from decube.parts.orchestrator.registry.reservations import released, reserve
from decube.parts.orchestrator.registry.storage.rows import decode, encode_change, limited, read_row
from decube.parts.orchestrator.registry.storage.transactions import Expiry, ExtraOperations, swap
from decube.parts.orchestrator.registry.storage.unreadable import require_readable
from decube.parts.orchestrator.registry.storage.versioned_store import (
    as_written,
    has_old_rows,
    store_for,
)
from decube.parts.orchestrator.registry.strategies.lookup import strategy_of
from decube.parts.orchestrator.registry.strategies.scheduling import SYSTEM_PRIORITIES
from decube.parts.orchestrator.registry.weights import weight_of
from decube.parts.orchestrator.validation.metadata import (
    preserve_system_fields,
    raise_if_invalid,
    validate_object_meta_update,
)
from decube.store.types import Delete, KeyRange, Put, RangeRequest

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from decube.kit.clock import Clock
    from decube.kit.ids import Ids
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object, ObjectKey
    from decube.parts.orchestrator.registry.batches import BatchUpdate
    from decube.parts.orchestrator.registry.cache.listers import Listers
    from decube.parts.orchestrator.registry.storage.node_leases import NodeLeaseStore
    from decube.store.protocol import Store
    from decube.store.types import KeyValue, Operation, Revision

_ATTEMPTS_MAX: Final = 8
_PERMANENT: Final = {
    **{
        ("namespaces", name): "this namespace may not be deleted"
        for name in ("default", "kube-public", "kube-system")
    },
    **{
        (
            PRIORITY_CLASSES.group_resource,
            name,
        ): "this is a system priority class and cannot be deleted"
        for name in SYSTEM_PRIORITIES
    },
}
_SERVER: Final = WriteOptions()


class Registry:
    """The objects of the Kubernetes API."""

    def __init__(
        self,
        store: Store,
        clock: Clock,
        ids: Ids,
        leases: NodeLeaseStore | None = None,
        listers: Listers | None = None,
    ) -> None:
        self._store = store
        self._leases = leases
        self._known = listers
        self._clock = clock
        self._expiry = Expiry(store, clock)
        process = CelEvaluator()
        self._rule_checks = RuleChecks(process)
        self._reviews = Admission(listers, process)
        self._deletion = Deletion(store, clock, listers)
        self._creation = Creation(
            store,
            clock,
            ids,
            known=listers,
            reviews=self._reviews,
            rule_checks=self._rule_checks,
            expiry=self._expiry,
        )

    @property
    def timestamp(self) -> str:
        """The time as it is in objects."""
        return rfc3339(self._clock.now())

    def last_renewal_s(self, node: str) -> float:
        """Return when a node last renewed its lease here, on the monotonic clock; 0 for never."""
        return 0.0 if self._leases is None else self._leases.last_renewal_s(node)

    async def revision(self) -> Revision:
        """Return the store's revision, which has all acknowledged writes."""
        found = await self._store.range(RangeRequest(range=KeyRange(b"\0"), count_only=True))
        return found.revision

    async def get(self, kind: ResourceKind[ObjectT], namespace: str, name: str) -> ObjectT:
        """Read an object. Raises `Refused`."""
        row = await read_row(
            store_for(self._store, kind, self._known and self._known.converter),
            kind,
            namespace,
            name,
        )
        return decode(kind, row.value, row.mod_revision)

    async def create(
        self, kind: ResourceKind[ObjectT], sent: ObjectT | Object, options: WriteOptions
    ) -> ObjectT:
        """Store a new object, whose namespace is set. Raises `Refused`."""
        return cast("ObjectT", await self._creation.create(kind, cast("Object", sent), options))

    async def can_copy(self, kind: ResourceKind, namespace: str) -> bool:
        """Return whether `create_copies` can be used; see `Creation.can_copy`."""
        return await self._creation.can_copy(kind, namespace)

    async def create_copies(
        self,
        kind: ResourceKind[ObjectT],
        sent: ObjectT | Object,
        options: WriteOptions,
        number: int,
    ) -> tuple[int, list[str]]:
        """Store objects that differ only in their names; see `Creation.create_copies`."""
        return await self._creation.create_copies(kind, cast("Object", sent), options, number)

    async def update(
        self,
        kind: ResourceKind[ObjectT],
        place: tuple[str, str],
        change: Callable[[ObjectT], ObjectT | Object],
        options: WriteOptions,
    ) -> ObjectT:
        """Store what `change` makes of the object at a namespace and name. Raises `Refused`.

        If others write the object at the same time, `change` is called again with their version.
        The resource version that it returns must be the current one, or missing.
        """
        return cast("ObjectT", await self._update(kind, place, change, options))

    async def _update(
        self,
        kind: ResourceKind,
        place: ObjectKey,
        change: Callable[[Any], Any],
        options: WriteOptions,
    ) -> Object:
        store = store_for(self._store, kind, self._known and self._known.converter)
        row = await read_row(store, kind, *place)
        for attempt in range(_ATTEMPTS_MAX):
            before, after, weight = await _changed(kind, row, change, options)
            wanted = after["metadata"].pop("resourceVersion", "")
            if wanted not in ("", "0", str(row.mod_revision)):
                raise conflict(kind, place[1])
            if self._leases is not None and self._leases.renew(row, after, before, options):
                return {**before, "spec": after["spec"]}
            request = AdmissionAttributes(
                kind=kind, operation="UPDATE", item=after, old=before, client=options
            )
            now = self.timestamp
            after = await self._prepare(request, now, weight)
            await self._reviews.check(request)
            if is_unchanged(after, before) and not has_old_rows(store):
                return before
            is_sure = attempt > 0 or options.is_dry_run
            after, besides = await reserve(self._store, kind, after, before, is_sure=is_sure)
            value = limited(encode_change(kind, after, row, now))
            if options.is_dry_run:
                async with self._creation.charging.charge(kind, after, before):
                    pass
                after["metadata"]["resourceVersion"] = str(row.mod_revision)
                return after
            lease = await self._expiry.lease_for(kind) or row.lease
            write: Operation = Put(row.key, value, lease)
            if is_finished(after):
                write, besides = Delete(KeyRange(row.key)), released(kind, before)
            request.item = after
            found = await self._write(store, row, write, besides, request)
            if isinstance(found, int):
                after["metadata"]["resourceVersion"] = str(found)
                return after if is_finished(after) else await as_written(store, after)
            if found is None:
                raise not_found(kind, place[1])
            row = require_readable(kind, found)
        raise conflict(kind, place[1])

    async def _write(
        self,
        store: Store,
        row: KeyValue,
        write: Operation,
        besides: ExtraOperations,
        request: AdmissionAttributes,
    ) -> int | KeyValue | None:
        """Write a changed object like `swap`, and charge quotas for it. Raises `Refused`."""
        kind = request.kind
        growth_bytes = len(write.value) - len(row.value) if isinstance(write, Put) else 0
        frees_space = isinstance(write, Delete) or advances_deletion(request, growth_bytes)
        async with self._creation.charging.charge(kind, request.item or {}, request.old) as charge:
            both = ExtraOperations(
                besides.compares + charge.compares, besides.writes + charge.writes
            )
            found = await swap(store, row, write, both, frees_space=frees_space)
            if self._known is not None and isinstance(found, int):
                self._known.note(kind, found)
                if charge.compares:
                    self._known.note(RESOURCE_QUOTAS, found)
        return found

    async def delete(
        self,
        kind: ResourceKind[ObjectT],
        namespace: str,
        name: str,
        options: DeleteOptions,
        client: WriteOptions | None = _SERVER,
    ) -> tuple[ObjectT, bool]:
        """Delete an object, or mark it while something has to happen first. Raises `Refused`.

        Returns the last state, and whether the object is gone. Without a `client` the deletion was
        reviewed before.
        """

        async def review(item: Object, *, is_readable: bool = True) -> None:
            if client is None:
                return
            reason = _PERMANENT.get((kind.group_resource, name))
            if reason and client.user is not None and is_readable:
                raise forbidden(kind, name, reason)
            request = AdmissionAttributes(
                kind=kind,
                operation="DELETE",
                item=None,
                old=item,
                client=msgspec.structs.replace(client, is_dry_run=bool(options.dry_run)),
                details=encode_delete_options(options),
            )
            if not is_readable:
                # Webhooks and policies need the object, and would make the row undeletable.
                check_node(request)
                return
            await self._reviews.change(request)
            await self._reviews.check(request)

        async def prepare_removal(item: Object) -> None:
            require_removable(kind, item)
            if kind.group_resource == "namespaces":
                await self._empty_namespace(name)

        # Other controllers replace pods, which is only safe after their agents have stopped them.
        can_skip_grace = client is not None and (client.user is not None or client.is_cleanup)
        deleted, is_gone = await self._deletion.delete(
            kind, (namespace, name), options, review, prepare_removal if can_skip_grace else None
        )
        return cast("ObjectT", deleted), is_gone

    async def _empty_namespace(self, namespace: str) -> None:
        """Do the work of the namespace controller, which a full etcd cannot start."""

        def delete(kind: ResourceKind, name: str) -> Awaitable[object]:
            options = DeleteOptions(propagation_policy="Background")
            return self.delete(kind, namespace, name, options, WriteOptions(is_cleanup=True))

        kinds = built_in_kinds() if self._known is None else self._known.kinds()
        await delete_contents(self._store, kinds, namespace, delete)

    async def admit_subresource(
        self, kind: ResourceKind, sent: Object, client: WriteOptions
    ) -> None:
        """Review an eviction or a binding, which changes an object. Raises `Refused`."""
        await self._reviews.check(
            AdmissionAttributes(kind=kind, operation="CREATE", item=sent, old=None, client=client)
        )

    async def admit_connect(
        self, kind: ResourceKind, place: tuple[str, str], sent: Object, client: WriteOptions
    ) -> None:
        """Review the options of `exec`, `attach`, port-forward or a proxy. Raises `Refused`."""
        request = AdmissionAttributes(
            kind=kind,
            operation="CONNECT",
            item=sent,
            old=None,
            client=client,
            connected={"namespace": place[0], "name": place[1]},
        )
        await self._reviews.change(request)
        await self._reviews.check(request)

    async def update_many(
        self,
        kind: ResourceKind[ObjectT],
        updates: Sequence[BatchUpdate[ObjectT]],
        *,
        atomic: bool = False,
    ) -> list[int]:
        """Change many objects at once; see `batches.change_many`. Raises `Refused`."""
        return await update_many(self._store, kind, updates, atomic=atomic)

    async def create_many(self, kind: ResourceKind[ObjectT], items: Sequence[ObjectT]) -> int:
        """Create objects that this server made; see `batches.create_many`."""
        return await self._creation.create_many(kind, cast("Sequence[Object]", items))

    async def bind(self, place: tuple[str, str], binding: Object, options: WriteOptions) -> None:
        """Assign a pod to a node. Raises `Refused`."""
        await bind(self._store, place, binding, self.timestamp, is_dry_run=options.is_dry_run)

    async def _prepare(self, request: AdmissionAttributes, now: str, weight: int) -> Object:
        """Return the object of an update as its rules want it. Raises `Refused`."""
        before = request.old or {}
        await offload(weight, _default_update, request, now)
        sent = request.item
        after = request.item = await self._reviews.change(request)
        await offload(weight, _validate_update, request, is_mutated=after is not sent)
        if not is_unchanged(after, before):
            await self._rule_checks.check(request.kind, after, before)
        return after


async def _changed(
    kind: ResourceKind, row: KeyValue, change: Callable[[Object], Object], options: WriteOptions
) -> tuple[Object, Object, int]:
    """Return a stored object, what a change makes of it, and their weight. Raises `Refused`."""
    weight = await weight_of(kind, row.value)
    before = await offload(weight, decode, kind, row.value, row.mod_revision)
    live = await offload(weight, decode, kind, row.value, row.mod_revision)
    if options.patch_weight is None:
        sent = change(live)
    else:
        sent = await offload(max(weight, options.patch_weight), change, live)
    if not isinstance(sent, dict):
        raise bad_request("the result of the patch is not an object")
    weight = max(weight, await weight_of(kind, sent))
    return before, await offload(weight, decode_request_object, kind, sent, options, before), weight


def _default_update(request: AdmissionAttributes, now: str) -> None:
    """Make the object of an update what admission sees."""
    after, before, rules = request.item or {}, request.old or {}, strategy_of(request.kind)
    preserve_system_fields(after["metadata"], before["metadata"])
    rules.set_defaults(after)
    if request.client.subresource == "status":
        rules.prepare_for_status_update(after, before)
    track_update(request.kind, after, before, request.client, now)


def _validate_update(request: AdmissionAttributes, *, is_mutated: bool) -> None:
    """Complete the object of an update after admission, and validate it. Raises `Refused`."""
    after, before, rules = request.item or {}, request.old or {}, strategy_of(request.kind)
    subresource = request.client.subresource
    if subresource != "status":
        if subresource:
            rules.prepare_for_subresource_update(after, before, subresource)
        else:
            rules.prepare_for_update(after, before)
        if rules.has_generation and _is_changed(
            after, before, with_status=rules.status_bumps_generation
        ):
            after["metadata"]["generation"] = before["metadata"].get("generation", 0) + 1
    elif is_mutated:
        rules.prepare_for_status_update(after, before)
    causes = FieldErrors()
    validate_object_meta_update(after["metadata"], before["metadata"], causes)
    if subresource == "status":
        rules.validate_status_update(after, before, causes)
    elif subresource:
        rules.validate_subresource_update(after, before, subresource, causes)
    else:
        rules.validate_update(after, before, causes)
    raise_if_invalid(request.kind, after, rules.validate_name, causes)


def _is_changed(after: Object, before: Object, *, with_status: bool) -> bool:
    ignored = ("metadata",) if with_status else ("metadata", "status")
    return any(
        after.get(name) != before.get(name)
        for name in after.keys() | before.keys()
        if name not in ignored
    )
