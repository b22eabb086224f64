"""The `Registry`: creates, reads, updates and deletes Kubernetes objects.

Each write is one transaction that compares the object's revision, so it replaces exactly the
version from which it was computed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, cast

import msgspec

from decube.access.guard import OpenGuard
from decube.kit.offload import offload
from decube.model.cluster_networks import DEFAULT_NETWORKS, ClusterNetworks
from decube.model.timestamps import rfc3339
from decube.parts.orchestrator.model.errors import (
    StatusError,
    bad_request,
    conflict,
    forbidden,
    not_found,
)
from decube.parts.orchestrator.model.kinds import (
    LEASES,
    NAMESPACES,
    PRIORITY_CLASSES,
    RESOURCE_QUOTAS,
    ObjectT,
    built_in_kinds,
)
from decube.parts.orchestrator.registry.admission.attributes import AdmissionAttributes
from decube.parts.orchestrator.registry.admission.chain import AdmissionChain
from decube.parts.orchestrator.registry.admission.plugins.node_restriction import (
    admit_node_restriction,
)
from decube.parts.orchestrator.registry.batches import BatchUpdateItem, update_many
from decube.parts.orchestrator.registry.binding import bind_pod_to_node
from decube.parts.orchestrator.registry.cel_validation import validate_cel_and_raise_errors
from decube.parts.orchestrator.registry.cpu_cost import estimate_validation_cpu_cost
from decube.parts.orchestrator.registry.creation import ObjectCreator
from decube.parts.orchestrator.registry.decoding import decode_request_object
from decube.parts.orchestrator.registry.deletion import (
    DeleteRequest,
    ObjectDeleter,
    should_delete_during_update,
)
from decube.parts.orchestrator.registry.field_manager import (
    is_noop_update,
)
from decube.parts.orchestrator.registry.full_store import (
    delete_namespace_contents,
    require_no_blocking_finalizer,
    update_unblocks_deletion,
)
from decube.parts.orchestrator.registry.options import (
    DeleteOptions,
    WriteOptions,
    encode_delete_options,
)
from decube.parts.orchestrator.registry.quotas.enforcer import QuotaEnforcer
from decube.parts.orchestrator.registry.reservations import (
    operations_to_release_ips_and_ports,
    plan_ip_and_port_reservations,
)
from decube.parts.orchestrator.registry.storage.rows import (
    decode_stored_object,
    encode_for_storage,
    encode_update_for_storage,
    read_stored_object,
    require_size_within_limit,
)
from decube.parts.orchestrator.registry.storage.transactions import (
    EventTtlLeaseManager,
    ExtraTxnOperations,
    compare_and_swap,
)
from decube.parts.orchestrator.registry.storage.unreadable import require_readable_object
from decube.parts.orchestrator.registry.storage.versioned_store import (
    convert_dry_run_object_for_response,
    convert_written_object_for_response,
    has_read_outdated_storage_version,
    store_with_version_conversion,
)
from decube.parts.orchestrator.registry.strategies.scheduling import SYSTEM_PRIORITIES
from decube.parts.orchestrator.registry.updating import (
    prepare_and_validate_update,
    set_defaults_and_managed_fields,
)
from decube.store.revisions import read_current_revision
from decube.store.types import Delete, KeyRange, KeyValue, Operation, Put, Revision

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping, Sequence

    from decube.access.guard import Guard
    from decube.kit.clock import Clock
    from decube.kit.ids import Ids
    from decube.parts.orchestrator.model.api import Binding
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object, ObjectKey
    from decube.parts.orchestrator.registry.admission.plugin_names import DisabledPlugins
    from decube.parts.orchestrator.registry.cache.listers import ObjectLister
    from decube.parts.orchestrator.registry.storage.node_leases import NodeLeaseStore
    from decube.store.protocol import Store

_ATTEMPTS_MAX: Final = 8
_UNDELETABLE: Final[Mapping[tuple[ResourceKind, str], str]] = {
    **{
        (NAMESPACES, name): "this namespace may not be deleted"
        for name in ("default", "kube-public", "kube-system")
    },
    **{
        (PRIORITY_CLASSES, name): "this is a system priority class and cannot be deleted"
        for name in SYSTEM_PRIORITIES
    },
}


class Registry:
    """Reads and writes objects of all kinds, like kube-apiserver's `genericregistry.Store`.

    Without `listers`, admission applies no quotas, webhooks or policies. `guard` is the authorizer
    behind the CEL variable `authorizer` of webhooks and policies.
    """

    def __init__(  # noqa: PLR0913 - one argument per dependency
        self,
        store: Store,
        clock: Clock,
        ids: Ids,
        leases: NodeLeaseStore | None = None,
        listers: ObjectLister | None = None,
        *,
        networks: ClusterNetworks = DEFAULT_NETWORKS,
        disabled_plugins: DisabledPlugins = frozenset(),
        guard: Guard | None = None,
        is_store_remote: Callable[[], bool] = lambda: False,
    ) -> None:
        self.networks = networks
        self.disabled_plugins = disabled_plugins
        self._store = store
        self._is_store_remote = is_store_remote
        self._leases = leases
        self._listers = listers
        self._converter = None if listers is None else listers.converter
        self._clock = clock
        self._event_leases = EventTtlLeaseManager(store, clock)
        self._admission = AdmissionChain(listers, guard or OpenGuard(), disabled_plugins)
        self._quotas = QuotaEnforcer(
            None if "ResourceQuota" in disabled_plugins else listers, clock
        )
        self._deleter = ObjectDeleter(store, clock, self._converter)
        self._creator = ObjectCreator(
            store,
            clock,
            ids,
            listers=listers,
            admission=self._admission,
            quotas=self._quotas,
            event_leases=self._event_leases,
            networks=networks,
        )

    @property
    def current_timestamp(self) -> str:
        """The current time in RFC 3339, as objects store it."""
        return rfc3339(self._clock.now())

    def last_node_heartbeat_time_s(self, node: str) -> float:
        """Return the monotonic time of a node's last in-memory Lease renewal, 0 if it has none."""
        return 0.0 if self._leases is None else self._leases.last_node_heartbeat_time_s(node)

    async def current_store_revision(self) -> Revision:
        """Return the store's current revision, which includes all acknowledged writes."""
        return await read_current_revision(self._store)

    async def get(self, kind: ResourceKind[ObjectT], namespace: str, name: str) -> ObjectT:
        """Read an object from the store, not from a cache. Raises `StatusError`."""
        row = await read_stored_object(
            store_with_version_conversion(self._store, kind, self._converter), kind, namespace, name
        )
        return decode_stored_object(kind, row.value, row.mod_revision)

    async def create(
        self, kind: ResourceKind[ObjectT], item: ObjectT | Object, options: WriteOptions
    ) -> ObjectT:
        """Create an object whose `metadata.namespace` is set. Raises `StatusError`."""
        return cast("ObjectT", await self._creator.create(kind, cast("Object", item), options))

    async def can_create_in_bulk(self, kind: ResourceKind, namespace: str) -> bool:
        """Return whether objects can be created in bulk: no quota, webhook or policy applies."""
        return await self._creator.can_create_in_bulk(kind, namespace)

    async def create_many_from_template(
        self,
        kind: ResourceKind[ObjectT],
        template: ObjectT | Object,
        options: WriteOptions,
        count: int,
    ) -> tuple[int, list[str]]:
        """Create `count` objects from one template, each with its own generated name and uid."""
        return await self._creator.create_many_from_template(
            kind, cast("Object", template), options, count
        )

    async def update(
        self,
        kind: ResourceKind[ObjectT],
        key: ObjectKey,
        change: Callable[[ObjectT], ObjectT | Object],
        options: WriteOptions,
    ) -> ObjectT:
        """Replace an object with the result of `change`, like `GuaranteedUpdate`.

        After a concurrent write, `change` is called again with the latest object. The object that
        `change` returns must have the current `resourceVersion`, or none. Raises `StatusError`.
        """
        if (cached := self._cached_object_to_update(kind, key, options)) is not None:
            return cast(
                "ObjectT", await self._update_from_cached_object(kind, cached, change, options)
            )
        store = store_with_version_conversion(self._store, kind, self._converter)
        row = await read_stored_object(store, kind, *key)
        return cast("ObjectT", await self._update_with_retries(store, kind, row, change, options))

    def _cached_object_to_update(
        self, kind: ResourceKind, key: ObjectKey, options: WriteOptions
    ) -> KeyValue | None:
        """Return the cached object if an update should start from it, not from a store read."""
        if version := options.replaced_version:
            cached = self._get_raw_from_watch_cache(kind, key)
            return cached if cached and str(cached.mod_revision) == version else None
        if not self._is_store_remote():
            return None  # A second attempt after a stale object would cost more than many reads.
        if self._admission.may_have_dynamic_admission(kind, options.user):
            return None  # Webhooks and policies must not see a stale object.
        return self._get_raw_from_watch_cache(kind, key)

    def _get_raw_from_watch_cache(self, kind: ResourceKind, key: ObjectKey) -> KeyValue | None:
        """Return an object from the watch cache, to save a store read before a write.

        Returns None on a cache miss, and for kinds whose reads change the stored object: by a
        conversion webhook, or by the in-memory renewals of Leases.
        """
        if self._listers is None or kind.has_conversion_webhook or kind is LEASES:
            return None
        return self._listers.get_raw_from_cache(kind, key)

    async def _update_from_cached_object(
        self,
        kind: ResourceKind,
        row: KeyValue,
        change: Callable[[Any], Any],
        options: WriteOptions,
    ) -> Object:
        """Update an object starting from its cached, possibly stale, key-value pair.

        A successful compare-and-swap proves that the cache was current. After an error or a no-op
        update, the store is read, and the update is repeated if the cache was stale.
        """
        warning_count = len(options.warnings)
        try:
            updated = await self._update_with_retries(self._store, kind, row, change, options)
        except StatusError:
            current = await read_stored_object(self._store, kind, *kind.parse_key(row.key))
            if current.mod_revision == row.mod_revision:
                raise
        else:
            if updated["metadata"]["resourceVersion"] != str(row.mod_revision):
                return updated
            current = await read_stored_object(self._store, kind, *kind.parse_key(row.key))
            if current.mod_revision == row.mod_revision:
                return updated
        del options.warnings[warning_count:]
        return await self._update_with_retries(self._store, kind, current, change, options)

    async def _update_with_retries(
        self,
        store: Store,
        kind: ResourceKind,
        row: KeyValue,
        change: Callable[[Any], Any],
        options: WriteOptions,
    ) -> Object:
        key, warning_count = kind.parse_key(row.key), len(options.warnings)
        for attempt in range(_ATTEMPTS_MAX):
            del options.warnings[warning_count:]  # They were about an outdated object.
            old, new, weight = await _compute_updated_object(kind, row, change, options)
            expected_version = new["metadata"].pop("resourceVersion", "")
            if expected_version not in ("", "0", str(row.mod_revision)):
                raise conflict(kind, key[1])
            if self._leases is not None and self._leases.try_renew_in_memory(
                row, new, old, options
            ):
                renewed = {**old, "spec": new["spec"]}
                # In the field order of later renewals, so that the client's next request matches.
                options.stored_json = encode_for_storage(kind, renewed)
                return renewed
            attributes = AdmissionAttributes(
                kind=kind, operation="UPDATE", new=new, old=old, options=options
            )
            now = self.current_timestamp
            new = await self._mutate_and_validate_update(attributes, now, weight)
            await self._admission.validate(attributes)
            if is_noop_update(new, old) and not has_read_outdated_storage_version(store):
                return old
            read_all = attempt > 0 or options.is_dry_run
            new, extra = await plan_ip_and_port_reservations(
                self._store,
                kind,
                new,
                old,
                networks=self.networks,
                read_all=read_all,
            )
            value = require_size_within_limit(encode_update_for_storage(kind, new, row, now))
            if options.is_dry_run:
                async with self._quotas.charge(kind, new, old):
                    pass
                new["metadata"]["resourceVersion"] = str(row.mod_revision)
                return await convert_dry_run_object_for_response(store, new)
            lease = await self._event_leases.get_or_grant_lease_if_event(kind) or row.lease
            write: Operation = Put(row.key, value, lease)
            if should_delete_during_update(new):
                write, extra = (
                    Delete(KeyRange(row.key)),
                    operations_to_release_ips_and_ports(kind, old),
                )
            attributes.new = new
            outcome = await self._commit_update(store, row, write, extra, attributes)
            if isinstance(outcome, int):
                new["metadata"]["resourceVersion"], options.stored_json = str(outcome), value
                if isinstance(write, Delete):
                    return new
                return await convert_written_object_for_response(store, new)
            if outcome is None:
                raise not_found(kind, key[1])
            row = require_readable_object(kind, outcome)
        raise conflict(kind, key[1])

    async def _commit_update(
        self,
        store: Store,
        row: KeyValue,
        write: Operation,
        extra: ExtraTxnOperations,
        attributes: AdmissionAttributes,
    ) -> int | KeyValue | None:
        """Store an update and its ResourceQuota usage by compare-and-swap. Raises `StatusError`."""
        kind = attributes.kind
        growth_bytes = len(write.value) - row.value_size if isinstance(write, Put) else 0
        frees_space = isinstance(write, Delete) or update_unblocks_deletion(
            attributes, growth_bytes
        )
        async with self._quotas.charge(kind, attributes.new or {}, attributes.old) as charge:
            extra = extra.combined_with(charge)
            outcome = await compare_and_swap(store, row, write, extra, frees_space=frees_space)
            if self._listers is not None and isinstance(outcome, int):
                self._listers.record_write_revision(kind, outcome)
                if charge.compares:
                    self._listers.record_write_revision(RESOURCE_QUOTAS, outcome)
        return outcome

    async def delete(  # noqa: PLR0913 - the parts of a request
        self,
        kind: ResourceKind[ObjectT],
        namespace: str,
        name: str,
        options: DeleteOptions,
        client: WriteOptions | None = None,
        *,
        is_admitted: bool = False,
    ) -> tuple[ObjectT, bool]:
        """Remove an object or mark it as terminating. Return it and whether it is gone.

        `client` carries the requesting user, and is omitted by built-in controllers. `is_admitted`
        skips admission, for a caller that has run it already. Raises `StatusError`.
        """
        client = client or WriteOptions()

        async def admit(item: Object, *, is_readable: bool = True) -> None:
            if is_admitted:
                return
            reason = _UNDELETABLE.get((kind, name))
            if reason and client.user is not None and is_readable:
                raise forbidden(kind, name, reason)
            attributes = AdmissionAttributes(
                kind=kind,
                operation="DELETE",
                new=None,
                old=item,
                options=msgspec.structs.replace(client, is_dry_run=bool(options.dry_run)),
                delete_options=encode_delete_options(options),
            )
            if not is_readable:
                # Webhooks and policies need the object, and would make the row undeletable.
                admit_node_restriction(attributes)
                return
            await self._admission.mutate(attributes)
            await self._admission.validate(attributes)

        async def prepare_removal(item: Object) -> None:
            require_no_blocking_finalizer(kind, item)
            if kind is NAMESPACES:
                await self._empty_namespace_in_full_store(name)

        # Other controllers replace pods, which is only safe after their agents have stopped them.
        can_skip_grace = client.user is not None or client.is_cleanup
        request = DeleteRequest(
            kind, (namespace, name), options, admit, prepare_removal if can_skip_grace else None
        )
        # Webhooks and policies must not see a stale object, or the same request twice.
        is_observed = self._admission.may_have_dynamic_admission(kind, client.user)
        cached = None if is_observed else self._get_raw_from_watch_cache(kind, request.key)
        deleted, is_gone, client.stored_json = await self._deleter.delete(request, cached)
        return cast("ObjectT", deleted), is_gone

    async def _empty_namespace_in_full_store(self, namespace: str) -> None:
        """Delete a namespace's objects directly, when etcd is too full to mark it terminating."""

        def delete(kind: ResourceKind, name: str) -> Awaitable[object]:
            options = DeleteOptions(propagation_policy="Background")
            return self.delete(kind, namespace, name, options, WriteOptions(is_cleanup=True))

        kinds = built_in_kinds() if self._listers is None else self._listers.served_kinds()
        await delete_namespace_contents(self._store, kinds, namespace, delete)

    async def admit_eviction_or_binding(
        self, kind: ResourceKind, body: Object, options: WriteOptions
    ) -> None:
        """Run validating admission for an Eviction or a Binding. Raises `StatusError`."""
        await self._admission.validate(
            AdmissionAttributes(kind=kind, operation="CREATE", new=body, old=None, options=options)
        )

    async def admit_connect(
        self, kind: ResourceKind, key: ObjectKey, body: Object, options: WriteOptions
    ) -> None:
        """Run admission for `exec`, `attach`, `portforward` or `proxy`. Raises `StatusError`."""
        attributes = AdmissionAttributes(
            kind=kind,
            operation="CONNECT",
            new=body,
            old=None,
            options=options,
            connect_metadata={"namespace": key[0], "name": key[1]},
        )
        await self._admission.mutate(attributes)
        await self._admission.validate(attributes)

    async def update_many(
        self,
        kind: ResourceKind[ObjectT],
        updates: Sequence[BatchUpdateItem[ObjectT]],
        *,
        atomic: bool = False,
    ) -> list[int]:
        """Update objects in batches, without admission; see `batches.update_many`."""
        return await update_many(self._store, kind, updates, atomic=atomic)

    async def create_many(self, kind: ResourceKind[ObjectT], items: Sequence[ObjectT]) -> int:
        """Create already defaulted objects in batches, without admission; return how many."""
        return await self._creator.create_many(kind, cast("Sequence[Object]", items))

    async def bind_pod_to_node(
        self, key: ObjectKey, binding: Binding, options: WriteOptions
    ) -> None:
        """Bind a pod to the node that a Binding names. Raises `StatusError`."""
        await bind_pod_to_node(
            self._store, key, binding, self.current_timestamp, is_dry_run=options.is_dry_run
        )

    async def _mutate_and_validate_update(
        self, attributes: AdmissionAttributes, now: str, weight: int
    ) -> Object:
        """Default, mutate and validate an update. Raises `StatusError`."""
        await offload(weight, set_defaults_and_managed_fields, attributes, now)
        unmutated = attributes.new
        new = attributes.new = await self._admission.mutate(attributes)
        errors = await offload(
            weight,
            prepare_and_validate_update,
            attributes,
            self.networks,
            is_mutated=new is not unmutated,
        )
        await validate_cel_and_raise_errors(attributes, errors)
        return new


async def _compute_updated_object(
    kind: ResourceKind, row: KeyValue, change: Callable[[Object], Object], options: WriteOptions
) -> tuple[Object, Object, int]:
    """Decode a stored object and apply `change` to it, without storing the result.

    Returns the old object, the new object, and the estimated CPU cost of validating it.
    """
    weight = await estimate_validation_cpu_cost(kind, row.value)
    old = await offload(weight, decode_stored_object, kind, row.value, row.mod_revision)
    live = old
    if options.replaced_version is None:
        live = await offload(weight, decode_stored_object, kind, row.value, row.mod_revision)
    if options.patch_weight is None:
        changed = change(live)
    else:
        changed = await offload(max(weight, options.patch_weight), change, live)
    if not isinstance(changed, dict):
        raise bad_request("the result of the patch is not an object")
    weight = max(weight, await estimate_validation_cpu_cost(kind, changed, options.body_weight))
    return old, await offload(weight, decode_request_object, kind, changed, options, old), weight
