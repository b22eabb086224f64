"""Opens the server's store, and with an embedded store its replication and the etcd port.

The order matters: clients cannot write before the server's role in replication is known.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from decube.config.replication import is_replication_enabled
from decube.daemon.backends.store_location import record_store_location, reject_missing_store
from decube.daemon.backends.stores import open_embedded, open_remote
from decube.kit.errors import Invalid
from decube.kit.imports import import_structlog
from decube.kit.presence import path_exists

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from contextlib import AsyncExitStack
    from pathlib import Path

    from decube.access.server_secrets import ServerSecrets
    from decube.api.replication.membership import Membership
    from decube.daemon.backends.core_logs import CoreLogRelay
    from decube.daemon.data_directory import DataDirectory
    from decube.daemon.listeners import Listeners
    from decube.daemon.maintenance.tasks.store_alarms import StoreErrors
    from decube.daemon.metrics import Statistics
    from decube.etcd_clusters.pki.certificates import MemberTls
    from decube.server_state import NodeState
    from decube.serving.part import Task
    from decube.snapshots.dependencies import Restore
    from decube.store.embedded import EmbeddedStore
    from decube.store.protocol import MaintainedStore
    from decube.store.remote.store import RemoteStore
    from decube.store.types import Txn, TxnResult


class Backend(NamedTuple):
    """An open store, with the operations that only some backends have.

    `store` is for the application: on a standby it forwards writes to the primary. `own` is the
    server's local copy. For an external etcd, `exposure` returns a warning about data that access
    control cannot protect. The other fields are for an embedded store; `logs` and `secrets` also
    for PostgreSQL and TiKV.
    """

    store: MaintainedStore
    own: MaintainedStore
    # The store if it is an etcd or PostgreSQL, which can be restored without this server.
    etcd: RemoteStore | None
    exposure: Callable[[], Awaitable[str]] | None = None
    statistics: Statistics | None = None
    logs: CoreLogRelay | None = None
    restore: Restore | None = None
    # Writes a few rows of the server itself although the quota is exhausted.
    write_anyway: Callable[[Txn], Awaitable[TxnResult]] | None = None
    store_errors: StoreErrors | None = None
    was_primary: bool = False
    # Called when clients can renew their leases.
    start_leases: Callable[[], None] | None = None
    replication: Membership | None = None
    secrets: ServerSecrets | None = None
    # Whether the etcd port requires etcd's own users.
    requires_users: Callable[[], bool] = bool
    # The backend `auto`: exchanges the cluster secret with the other servers, and follows them.
    share_secrets: Callable[[], Awaitable[None]] | None = None
    tasks: tuple[Task, ...] = ()

    def is_standby(self) -> bool:
        """Return whether this server is a replication standby."""
        return self.replication is not None and self.replication.store.is_standby


async def open_backend(
    directory: DataDirectory, listeners: Listeners, node: NodeState, resources: AsyncExitStack
) -> Backend:
    """Open the store. For an embedded store, also open the etcd and replication listeners."""
    settings = node.settings
    if settings.store.backend == "cluster":
        import_structlog()
        from decube.daemon.backends.cluster import open_cluster  # noqa: PLC0415 - only this backend

        cluster = await open_cluster(directory.path, node, resources)
        resources.push_async_callback(listeners.drain)
        return Backend(cluster, cluster, etcd=cluster)
    if settings.store.backend == "etcd":
        from decube.access.external_etcd import exposure_warning  # noqa: PLC0415 - only this backend
        from decube.store.remote.restore import reject_partial_restore  # noqa: PLC0415

        remote = await open_remote(settings)
        resources.push_async_callback(remote.close)
        await reject_partial_restore(remote)
        resources.push_async_callback(listeners.drain)
        return Backend(remote, remote, etcd=remote, exposure=lambda: exposure_warning(remote))
    if settings.store.has_front_end:
        return await open_with_front_end(directory, listeners, node, resources)
    from decube.daemon.backends.core_logs import CoreLogRelay  # noqa: PLC0415 - not on the etcd backend
    from decube.daemon.health.checks import StoreHealth  # noqa: PLC0415

    logs = CoreLogRelay(settings.logging.level)
    resources.callback(logs.close)
    reject_missing_store(settings, directory.path)
    embedded = await open_embedded(settings, directory.path)
    resources.push_async_callback(embedded.close)
    record_store_location(settings, directory.path)
    node.health = StoreHealth(embedded)
    replication = None
    if not is_replication_enabled(settings):
        _reject_standby_data(embedded)
    else:
        replication = await _start_replication(embedded, listeners, node)
        resources.push_async_callback(replication.store.close)
    secrets = await _renew_server_secrets(embedded, directory.path)
    resources.push_async_callback(listeners.drain)
    await listeners.open_embedded_etcd(embedded)
    return Backend(
        store=replication.store if replication else embedded,
        own=embedded,
        etcd=None,
        statistics=embedded.statistics,
        logs=logs,
        restore=replication.restore if replication else embedded.restore,
        write_anyway=partial(embedded.txn, beyond_quota=True),
        store_errors=embedded.storage_errors,
        was_primary=replication is None and embedded.is_primary(),
        start_leases=embedded.start_leases,
        replication=replication,
        secrets=secrets,
        requires_users=lambda: embedded.peer_auth_token() is not None,
    )


async def open_with_front_end(  # noqa: PLR0913 - the last two are of an installed server
    directory: DataDirectory,
    listeners: Listeners,
    node: NodeState,
    resources: AsyncExitStack,
    *,
    derived: MemberTls | None = None,
    expects_data: bool = False,
) -> Backend:
    """Open PostgreSQL or TiKV, and the etcd port with the `derived` certificates.

    With `expects_data`, an unused database is rejected.
    """
    from decube.access.server_secrets import ServerSecrets  # noqa: PLC0415 - not on other backends
    from decube.daemon.backends.core_logs import CoreLogRelay  # noqa: PLC0415
    from decube.daemon.backends.front_end import open_front_end  # noqa: PLC0415
    from decube.daemon.backends.postgres import PostgresMonitor, read_position  # noqa: PLC0415

    logs = CoreLogRelay(node.settings.logging.level)
    resources.callback(logs.close)
    recorded = read_position(directory.path)
    port, store = await open_front_end(node, listeners, resources, derived, recorded.database)
    backend = Backend(store, store, etcd=None, logs=logs, secrets=ServerSecrets(store, store.txn))
    if node.settings.store.uses_postgres:
        import_structlog()
        from decube.serving.part import Task  # noqa: PLC0415 - after structlog

        node.health = monitor = PostgresMonitor(port, store, directory.path, recorded)
        await monitor.check_start(expects_data=expects_data)
        resources.push_async_callback(monitor.poll)
        backend = backend._replace(etcd=store, tasks=(Task("postgres", monitor.run),))
    resources.push_async_callback(listeners.drain)
    return backend


async def _renew_server_secrets(store: EmbeddedStore, data_directory: Path) -> ServerSecrets:
    """Replace any server secret that a client could know, before clients can connect."""
    from decube.access.server_secrets import ServerSecrets  # noqa: PLC0415 - not on other backends
    from decube.access.state import KEPT_FILE  # noqa: PLC0415

    if path_exists(data_directory / KEPT_FILE):
        from decube.access.restores import finish_restore  # noqa: PLC0415 - rarely needed

        await finish_restore(store, data_directory)
    secrets = ServerSecrets.of(store)
    await secrets.renew()
    return secrets


def _reject_standby_data(store: EmbeddedStore) -> None:
    """Reject a standby's data if replication is off, because every write would fail."""
    if store.statistics()["standby"]:
        raise Invalid(
            "the data directory belongs to a standby, which accepts no writes: start it with"
            " replication.role standby, then `decube replication promote` makes it writable",
            field="replication.role",
        )


async def _start_replication(
    store: EmbeddedStore, listeners: Listeners, node: NodeState
) -> Membership:
    replication = await listeners.open_peers(store)
    await replication.resolve_role()
    node.leadership = node.replication = replication
    return replication
