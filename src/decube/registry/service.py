"""The `Registry`: creates, reads, updates and deletes Kubernetes objects.

`create`, `update` and `delete` prepare one write and commit it. A caller with several objects calls
the same two stages itself, mostly through `batches.py`.
"""

from __future__ import annotations

from contextlib import nullcontext, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final, cast

import msgspec

from decube.access.guard import OpenGuard
from decube.kit.errors import DecubeError
from decube.kit.offload import offload
from decube.kube.errors import StatusError, forbidden
from decube.kube.kinds import (
    NAMESPACES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    PODS,
    PRIORITY_CLASSES,
    RESOURCE_QUOTAS,
    built_in_kinds,
)
from decube.kube.metadata import CONTROLLER_FIELD_MANAGER, is_terminating
from decube.model.cluster_networks import DEFAULT_NETWORKS, ClusterNetworks
from decube.model.timestamps import rfc3339
from decube.registry.admission.attributes import AdmissionAttributes
from decube.registry.admission.chain import AdmissionChain
from decube.registry.admission.plugins.node_restriction import admit_node_restriction
from decube.registry.binding import new_binding_update
from decube.registry.claim_deletions import read_claim_deletion, with_claim_deletion
from decube.registry.commit import Committer
from decube.registry.conflicts import RETRIES_EXHAUSTED_REASONS
from decube.registry.cpu_cost import estimate_validation_cpu_cost
from decube.registry.creation import ObjectCreator
from decube.registry.decoding import decode_subresource_body
from decube.registry.deletion import DeleteRequest, ObjectDeleter
from decube.registry.full_store import delete_namespace_contents, require_only_skippable_finalizers
from decube.registry.options import DeleteOptions, WriteOptions, encode_delete_options
from decube.registry.quotas.enforcer import QuotaEnforcer
from decube.registry.reservations import AddressAllocator
from decube.registry.storage.rows import (
    decode_stored_object,
    read_possibly_unreadable_object,
    read_stored_object,
    with_defaults_of_reads,
)
from decube.registry.storage.stored_versions import kind_as_stored
from decube.registry.storage.transactions import NamespaceLifecycle
from decube.registry.storage.versioned_store import store_with_version_conversion
from decube.registry.strategies.lookup import strategy_for_kind
from decube.registry.strategies.scheduling import SYSTEM_PRIORITIES
from decube.registry.updating import ObjectUpdater
from decube.store.revisions import read_current_revision

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping, Sequence

    from decube.access.guard import Guard
    from decube.kit.clock import Clock
    from decube.kit.ids import Ids
    from decube.kube.api import Binding, PersistentVolumeClaim
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object, ObjectKey
    from decube.registry.admission.plugin_names import DisabledPlugins
    from decube.registry.cache.listers import ObjectLister
    from decube.registry.prepared import CommittedWrite, PreparedWrite
    from decube.registry.reserved_addresses import ReservedAddressLister
    from decube.registry.storage.node_leases import NodeLeaseStore
    from decube.store.protocol import Store
    from decube.store.types import KeyValue, Revision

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
        quotas: QuotaEnforcer | None = None,
        reserved: ReservedAddressLister | None = None,
    ) -> None:
        self.networks = networks
        self.reserved = reserved
        self.disabled_plugins = disabled_plugins
        self._store = store
        self._leases = leases
        self._listers = listers
        self.converter = None if listers is None else listers.converter
        self._clock = clock
        self._is_store_remote = is_store_remote
        self._admission = AdmissionChain(listers, guard or OpenGuard(), disabled_plugins, reserved)
        quota_listers = None if "ResourceQuota" in disabled_plugins else listers
        self.quotas = quotas = quotas or QuotaEnforcer(quota_listers, clock, is_store_remote)
        namespaces = NamespaceLifecycle(store)
        allocator = AddressAllocator(store, networks, reserved)
        self._creator = ObjectCreator(
            clock,
            ids,
            listers=listers,
            admission=self._admission,
            namespaces=namespaces,
            allocator=allocator,
        )
        self._updater = ObjectUpdater(
            clock,
            admission=self._admission,
            allocator=allocator,
            converter=self.converter,
            node_leases=leases,
        )
        self._committer = Committer(
            store, clock, listers=listers, quotas=quotas, namespaces=namespaces
        )
        self._deleter = ObjectDeleter(store, clock, self._committer, self.converter)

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

    async def get[ObjectT = Any](
        self, kind: ResourceKind[ObjectT], namespace: str, name: str
    ) -> ObjectT:
        """Read an object from the store, not from a cache. Raises `StatusError`."""
        row = await read_stored_object(
            store_with_version_conversion(self._store, kind, self.converter), kind, namespace, name
        )
        return decode_stored_object(kind, row.value, row.mod_revision)

    async def kind_for_cleanup(self, kind: ResourceKind, key: ObjectKey) -> ResourceKind:
        """Return the kind that deletes or releases an object without converting it.

        Raises `StatusError` if a custom resource is missing.
        """
        if kind.custom is None:
            return kind
        return kind_as_stored(kind, await read_possibly_unreadable_object(self._store, kind, *key))

    async def create[ObjectT = Any](
        self, kind: ResourceKind[ObjectT], item: ObjectT | Object, options: WriteOptions
    ) -> ObjectT:
        """Create an object whose `metadata.namespace` is set. Raises `StatusError`."""
        write = await self.prepare_create(kind, item, options)
        (committed,) = await self.commit([write])
        return cast("ObjectT", _response(committed))

    async def update[ObjectT = Any](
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
        warning_count = len(options.warnings)

        async def update_row(row: KeyValue) -> CommittedWrite:
            del options.warnings[warning_count:]  # They were about a stale object.
            write = await self.prepare_update(kind, row, change, options)
            (committed,) = await self.commit([write])
            return committed

        # For the status, the quota controller decides about a pause.
        is_quota = kind is RESOURCE_QUOTAS and not options.subresource
        async with self.quotas.pause_quota_updates(key[0]) if is_quota else nullcontext():
            cached = self._cached_object_to_update(kind, key, options)
            read = partial(read_stored_object, self._store, kind, *key)
            committed = await _write_current_version(update_row, cached, read)
        return cast("ObjectT", _response(committed))

    async def delete[ObjectT = Any](
        self,
        kind: ResourceKind[ObjectT],
        namespace: str,
        name: str,
        options: DeleteOptions,
        client: WriteOptions | None = None,
    ) -> tuple[ObjectT, bool]:
        """Remove an object or mark it as terminating. Return it and whether it is gone.

        `client` carries the requesting user, and is omitted by built-in controllers.
        Raises `StatusError`.
        """
        client = client or WriteOptions()
        if client.is_cleanup:
            kind = await self.kind_for_cleanup(kind, (namespace, name))

        async def admit(item: Object, *, is_readable: bool = True) -> None:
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
                await admit_node_restriction(attributes, self._listers)
                return
            if kind is PODS and not is_terminating(item):  # `CheckGracefulDelete` sets this option.
                grace_s = strategy_for_kind(kind).deletion_grace_period_s(
                    item, options.grace_period_seconds
                )
                attributes.delete_options["gracePeriodSeconds"] = grace_s
            await self._admission.mutate(attributes)
            await self._admission.validate(attributes)
            self.quotas.limit_repeated_deletion(kind, item, options, client)

        async def prepare_removal(item: Object) -> None:
            require_only_skippable_finalizers(kind, item)
            if kind is NAMESPACES:
                await self._purge_namespace_when_etcd_is_full(name)

        # Webhooks and policies must not see a stale object, or the same request twice.
        is_observed = self._admission.may_have_dynamic_admission(kind, client.user)
        key, cached = (namespace, name), None
        if self._listers is not None and not is_observed:
            cached = self._listers.get_raw_from_cache(kind, key)
        # Other controllers replace pods, which is only safe after their agents have stopped them.
        can_skip_grace = client.user is not None or client.is_cleanup
        removal = prepare_removal if can_skip_grace else None
        request = DeleteRequest(
            kind, key, options, admit, removal, cached, client.is_best_effort, client.user
        )
        async with (
            self.quotas.pause_quota_updates(namespace) if kind is RESOURCE_QUOTAS else nullcontext()
        ):
            read = partial(read_possibly_unreadable_object, self._store, kind, namespace, name)
            delete_row = partial(self._deleter.delete, request)
            committed = await _write_current_version(delete_row, cached, read)
        client.stored_json = committed.stored_json if committed.revision else b""
        if kind is PERSISTENT_VOLUME_CLAIMS and committed.revision:
            await self.record_claim_deletion(cast("PersistentVolumeClaim", committed.obj))
        return cast("ObjectT", committed.obj), committed.is_gone

    async def record_claim_deletion(self, claim: PersistentVolumeClaim) -> None:
        """Record that a claim has given up its local volume. After a failure, the files stay."""
        with suppress(StatusError, DecubeError):
            if self._listers and (deletion := await read_claim_deletion(self._listers, claim)):
                await self.update(
                    PERSISTENT_VOLUMES,
                    ("", claim["spec"]["volumeName"]),
                    partial(with_claim_deletion, deletion=deletion),
                    WriteOptions(manager=CONTROLLER_FIELD_MANAGER),
                )

    def prepare_create[ObjectT = Any](
        self, kind: ResourceKind[ObjectT], item: ObjectT | Object, options: WriteOptions
    ) -> Awaitable[PreparedWrite]:
        """Decode, default, admit and validate a new object. Raises `StatusError`."""
        return self._creator.prepare(kind, cast("Object", item), options)

    def prepare_replica(self, template: PreparedWrite) -> Awaitable[PreparedWrite]:
        """Copy an uncommitted create, with a new generated name and uid but the same admission."""
        return self._creator.prepare_replica(template)

    def prepare_update[ObjectT = Any](
        self,
        kind: ResourceKind[ObjectT],
        row: KeyValue,
        change: Callable[[ObjectT], ObjectT | Object],
        options: WriteOptions,
    ) -> Awaitable[PreparedWrite]:
        """Change, default, admit and validate a readable stored object. Raises `StatusError`."""
        return self._updater.prepare(kind, row, change, options)

    def commit(self, writes: Sequence[PreparedWrite]) -> Awaitable[list[CommittedWrite]]:
        """Store creates or updates of one kind and namespace in one transaction: all, or none.

        After a conflict they are prepared again. Raises `StatusError` if one is rejected, and the
        errors of the store, such as `TooLarge` for the transaction as a whole.
        """
        return self._committer.commit(writes)

    def _cached_object_to_update(
        self, kind: ResourceKind, key: ObjectKey, options: WriteOptions
    ) -> KeyValue | None:
        """Return the cached object if an update should start from it, not from a store read."""
        if self._listers is None:
            return None
        if version := options.replaced_version:
            cached = self._listers.get_raw_from_cache(kind, key)
            return cached if cached and str(cached.mod_revision) == version else None
        if not self._is_store_remote():
            return None  # A second attempt after a stale object would cost more than many reads.
        if self._admission.may_have_dynamic_admission(kind, options.user):
            return None  # Webhooks and policies must not see a stale object.
        return self._listers.get_raw_from_cache(kind, key)

    async def _purge_namespace_when_etcd_is_full(self, namespace: str) -> None:
        """Delete a namespace's objects directly, when etcd is too full to mark it terminating."""

        def delete(kind: ResourceKind, name: str) -> Awaitable[object]:
            options = DeleteOptions(propagation_policy="Background")
            return self.delete(kind, namespace, name, options, WriteOptions(is_cleanup=True))

        kinds = built_in_kinds() if self._listers is None else self._listers.served_kinds()
        await delete_namespace_contents(self._store, kinds, namespace, delete)

    async def admit_subresource_create(
        self, kind: ResourceKind, body: Object, options: WriteOptions
    ) -> Object:
        """Admit an Eviction, Binding or TokenRequest; return it mutated. Raises `StatusError`."""
        body_type = kind.subresources.get(options.subresource) or kind
        weight = await estimate_validation_cpu_cost(kind, body, options.body_weight)
        body = await offload(weight, decode_subresource_body, body_type, body)
        attributes = AdmissionAttributes(
            kind=kind, operation="CREATE", new=body, old=None, options=options
        )
        mutated = await self._admission.mutate(attributes)
        await self._admission.validate(attributes)
        return mutated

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

    async def has_dynamic_admission(self, kind: ResourceKind, options: WriteOptions) -> bool:
        """Return whether admission webhooks or policies can see a write."""
        return await self._admission.has_dynamic_admission(kind, options.user)

    async def can_replicas_share_admission(self, kind: ResourceKind, namespace: str) -> bool:
        """Return whether replicas may share one admission: no quota, webhook or policy applies."""
        return await self._creator.can_replicas_share_admission(kind, namespace)

    async def pod_topology_labels_for_node(self, node: str) -> dict[str, str]:
        """Return the node's zone and region labels, for pods that are bound without admission."""
        return await self._admission.pod_topology_labels_for_node(node)

    async def bind_pod_to_node(
        self, key: ObjectKey, binding: Binding, options: WriteOptions
    ) -> None:
        """Bind a pod to the node that a Binding names. Raises `StatusError`."""
        assign_node = new_binding_update(key[1], binding, self.current_timestamp)
        # Admission has seen the Binding. As in Kubernetes, it does not see the pod.
        trusted = WriteOptions(is_validated=True, is_dry_run=options.is_dry_run)
        await self.update(PODS, key, assign_node, trusted)


async def _write_current_version(
    write: Callable[[KeyValue], Awaitable[CommittedWrite]],
    cached: KeyValue | None,
    read: Callable[[], Awaitable[KeyValue]],
) -> CommittedWrite:
    """Update or delete an object, starting from its `cached` version to save a read.

    A successful transaction proves that the cache was current. After an error, or if nothing was
    written, the store is read, and the write is repeated if the cache was stale.
    """
    if cached is None:
        return await write(await read())
    try:
        committed = await write(cached)
    except StatusError as error:
        if error.reason in RETRIES_EXHAUSTED_REASONS:
            raise
        if (current := await read()).mod_revision == cached.mod_revision:
            raise
    else:
        if committed.revision or (current := await read()).mod_revision == cached.mod_revision:
            return committed
    return await write(current)


def _response(committed: CommittedWrite) -> Object:
    """Return the object of a create or update as a read would show it."""
    write, item = committed.write, committed.obj
    if committed.revision:
        write.options.stored_json = committed.stored_json
    return with_defaults_of_reads(write.kind, item)
