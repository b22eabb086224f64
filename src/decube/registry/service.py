"""The `Registry`: creates, reads, updates and deletes Kubernetes objects."""

from __future__ import annotations

from contextlib import nullcontext
from typing import TYPE_CHECKING, Final, cast

import msgspec

from decube.access.guard import OpenGuard
from decube.kit.offload import offload
from decube.kube.errors import forbidden
from decube.kube.kinds import (
    NAMESPACES,
    PODS,
    PRIORITY_CLASSES,
    RESOURCE_QUOTAS,
    ObjectT,
    built_in_kinds,
)
from decube.kube.metadata import is_terminating
from decube.model.cluster_networks import DEFAULT_NETWORKS, ClusterNetworks
from decube.model.timestamps import rfc3339
from decube.registry.admission.attributes import AdmissionAttributes
from decube.registry.admission.chain import AdmissionChain
from decube.registry.admission.plugins.node_restriction import admit_node_restriction
from decube.registry.batches import BatchUpdateItem, update_many
from decube.registry.binding import bind_pod_to_node
from decube.registry.cpu_cost import estimate_validation_cpu_cost
from decube.registry.creation import ObjectCreator
from decube.registry.decoding import decode_subresource_body
from decube.registry.deletion import DeleteRequest, ObjectDeleter
from decube.registry.full_store import delete_namespace_contents, require_only_skippable_finalizers
from decube.registry.options import DeleteOptions, WriteOptions, encode_delete_options
from decube.registry.quotas.enforcer import QuotaEnforcer
from decube.registry.storage.conflicts import ConflictRetrier
from decube.registry.storage.rows import (
    decode_stored_object,
    read_possibly_unreadable_object,
    read_stored_object,
)
from decube.registry.storage.stored_versions import kind_as_stored
from decube.registry.storage.transactions import EventTtlLeaseManager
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
    from decube.kube.api import Binding
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object, ObjectKey
    from decube.registry.admission.plugin_names import DisabledPlugins
    from decube.registry.cache.listers import ObjectLister
    from decube.registry.reserved_addresses import ReservedAddressLister
    from decube.registry.storage.node_leases import NodeLeaseStore
    from decube.store.protocol import Store
    from decube.store.types import Revision
    from decube.store.wrappers import Pending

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
        event_leases = EventTtlLeaseManager(store, clock)
        self._admission = AdmissionChain(listers, guard or OpenGuard(), disabled_plugins, reserved)
        quota_listers = None if "ResourceQuota" in disabled_plugins else listers
        self.quotas = quotas = quotas or QuotaEnforcer(quota_listers, clock, is_store_remote)
        retrier = ConflictRetrier(clock)
        self._deleter = ObjectDeleter(store, clock, retrier, self.converter)
        self._creator = ObjectCreator(
            store,
            clock,
            ids,
            listers=listers,
            admission=self._admission,
            quotas=quotas,
            event_leases=event_leases,
            networks=networks,
        )
        self._updater = ObjectUpdater(
            store,
            clock,
            listers=listers,
            admission=self._admission,
            quotas=quotas,
            retrier=retrier,
            event_leases=event_leases,
            node_leases=leases,
            networks=networks,
            is_store_remote=is_store_remote,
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

    def create(
        self, kind: ResourceKind[ObjectT], item: ObjectT | Object, options: WriteOptions
    ) -> Pending[ObjectT]:
        """Create an object whose `metadata.namespace` is set. Raises `StatusError`."""
        return cast("Pending[ObjectT]", self._creator.create(kind, cast("Object", item), options))

    async def has_dynamic_admission(self, kind: ResourceKind, options: WriteOptions) -> bool:
        """Return whether admission webhooks or policies can see a write."""
        return await self._admission.has_dynamic_admission(kind, options.user)

    async def can_replicas_share_admission(self, kind: ResourceKind, namespace: str) -> bool:
        """Return whether replicas may share one admission: no quota, webhook or policy applies."""
        return await self._creator.can_replicas_share_admission(kind, namespace)

    async def create_replicas_from_template(
        self,
        kind: ResourceKind[ObjectT],
        template: ObjectT | Object,
        options: WriteOptions,
        count: int,
    ) -> tuple[int, list[str]]:
        """Create `count` objects from one template, each with its own generated name and uid."""
        return await self._creator.create_replicas_from_template(
            kind, cast("Object", template), options, count
        )

    def update(
        self,
        kind: ResourceKind[ObjectT],
        key: ObjectKey,
        change: Callable[[ObjectT], ObjectT | Object],
        options: WriteOptions,
    ) -> Pending[ObjectT]:
        """Replace an object with the result of `change`, like `GuaranteedUpdate`.

        After a concurrent write, `change` is called again with the latest object. The object that
        `change` returns must have the current `resourceVersion`, or none. Raises `StatusError`.
        """
        # For the status, the quota controller decides about a pause.
        is_quota = kind is RESOURCE_QUOTAS and not options.subresource
        update = self._updater.update_quota if is_quota else self._updater.update
        return cast("Pending[ObjectT]", update(kind, key, change, options))

    async def delete(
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

        # Other controllers replace pods, which is only safe after their agents have stopped them.
        can_skip_grace = client.user is not None or client.is_cleanup
        request = DeleteRequest(
            kind, (namespace, name), options, admit, prepare_removal if can_skip_grace else None
        )
        # Webhooks and policies must not see a stale object, or the same request twice.
        is_observed = self._admission.may_have_dynamic_admission(kind, client.user)
        cached = None
        if self._listers is not None and not is_observed:
            cached = self._listers.get_raw_from_cache(kind, request.key)
        async with (
            self.quotas.pause_quota_updates(namespace) if kind is RESOURCE_QUOTAS else nullcontext()
        ):
            outcome = await self._deleter.delete(request, cached)
        if outcome.revision and self._listers is not None:
            self._listers.record_write_revision(kind, outcome.revision)
        client.stored_json = outcome.stored_json
        return cast("ObjectT", outcome.obj), outcome.is_gone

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

    async def pod_topology_labels_for_node(self, node: str) -> dict[str, str]:
        """Return the node's zone and region labels, for pods that are bound without admission."""
        return await self._admission.pod_topology_labels_for_node(node)

    async def bind_pod_to_node(
        self, key: ObjectKey, binding: Binding, options: WriteOptions
    ) -> None:
        """Bind a pod to the node that a Binding names. Raises `StatusError`."""
        await bind_pod_to_node(
            self._store, key, binding, self.current_timestamp, is_dry_run=options.is_dry_run
        )
