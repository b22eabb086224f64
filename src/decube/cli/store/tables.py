"""The tables that `decube store repair` checks, and the rows that it must not simply delete."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.access.authentication.bearer_tokens.revoked_users import REVOKED_USERS
from decube.access.namespace_trust import TRUSTED_UIDS
from decube.access.retired_machines import GENERATIONS
from decube.alerts import storage as alerts
from decube.apiserver.handlers.virtual_addresses import HOLDERS
from decube.applications.deployments.service import DEPLOYMENTS
from decube.applications.projects.trust import REVISION_DIGESTS
from decube.backup_location.keeper import LOCATION
from decube.backups.copies.records import COPIES
from decube.backups.recovery.record import RECOVERY
from decube.backups.server import records as backups
from decube.backups.server.restoring.last_guards import LAST_GUARDS
from decube.daemon.growth.founder import FOUNDER
from decube.daemon.growth.shared_settings import SHARED_SETTINGS
from decube.daemon.recovery.offers import OFFERS
from decube.drains.service import DRAINS
from decube.etcd_clusters.etcd_api.shared_keys import SharedSettings
from decube.images.server.records import IMAGES
from decube.jobs.notifications.failures import FAILURES
from decube.jobs.runs.dispatch.known_executors import KNOWN_EXECUTORS
from decube.jobs.triggers.rows import DELIVERIES, DeliveryRecord
from decube.key_rotation import records as rotation
from decube.keyring.confirmations import CONFIRMATIONS
from decube.kube.fencing.table import LEDGER as FENCES
from decube.machine_updates.service import PLAN
from decube.model.timestamps import rfc3339
from decube.orchestrator.api_servers import SERVER_ADDRESSES, SERVER_RECORDS
from decube.orchestrator.renewal_forwarding import BATCHES
from decube.registry.networks import NETWORKS
from decube.replicas.table import FAILOVERS
from decube.snapshots.ownership import WRITERS
from decube.store.timeline import TIMELINE

if TYPE_CHECKING:
    from datetime import datetime

    from decube.store.table import Table

TABLES: Final[tuple[Table[Any], ...]] = (
    *(alerts.RECEIVERS, alerts.SILENCES, alerts.SERVERS, alerts.LEDGER.table),
    *(backups.OPERATIONS, backups.SCHEDULES, RECOVERY.table),
    *(LOCATION.table, COPIES.table, LAST_GUARDS, WRITERS.table, IMAGES),
    *(FOUNDER.table, OFFERS, TIMELINE.table, GENERATIONS, SHARED_SETTINGS.table, CONFIRMATIONS),
    *(DEPLOYMENTS, REVISION_DIGESTS, DRAINS, PLAN.table, rotation.REPORTS, rotation.KNOWN),
    FAILOVERS,
    *(FAILURES, DELIVERIES, KNOWN_EXECUTORS, REVOKED_USERS, TRUSTED_UIDS),
    *(NETWORKS.table, BATCHES, HOLDERS, FENCES.table, SERVER_ADDRESSES, SERVER_RECORDS),
)
REPAIRED_BY_SERVERS: Final = (FOUNDER.key, NETWORKS.key, FENCES.key)
"""Without these rows a server would mistake the cluster's age, or take a fence for free."""


def replacement_in_table(key: bytes, now: datetime) -> bytes | None:
    """Return the strictest value for a row whose absence would allow more; None for others."""
    if GENERATIONS.has(key):
        return GENERATIONS.format.encode(int(now.timestamp()))
    if REVOKED_USERS.has(key):
        return REVOKED_USERS.format.encode(rfc3339(now))
    if TRUSTED_UIDS.has(key):
        return TRUSTED_UIDS.format.encode("unknown")
    if DELIVERIES.has(key):
        return DELIVERIES.format.encode(DeliveryRecord(rfc3339(now)))
    if (
        key == SHARED_SETTINGS.key
    ):  # Without the row, any machine could join, and a pause would end.
        paused = f"by decube store repair since {rfc3339(now)}"
        return SHARED_SETTINGS.table.format.encode(SharedSettings(paused=paused))
    return None
