"""All settings. This and `sections/` are the only places where a key is declared.

The loader, the environment variables, `decube config`, the JSON schema and the page of settings
are derived from the declarations through `keys.py`. The defaults suit a first try on one machine:
the listeners are on loopback only.
"""

from __future__ import annotations

from decube.config.sections.access import AccessSettings
from decube.config.sections.api import ApiSettings
from decube.config.sections.base import Section
from decube.config.sections.cluster import ClusterSettings
from decube.config.sections.etcd import EtcdSettings
from decube.config.sections.jobs import JobsSettings
from decube.config.sections.logging import LoggingSettings
from decube.config.sections.node import NodeSettings
from decube.config.sections.notifications import (
    AlertSettings,
    NotificationSettings,
)
from decube.config.sections.orchestrator import OrchestratorSettings
from decube.config.sections.replication import ReplicationSettings
from decube.config.sections.security import SecuritySettings
from decube.config.sections.snapshot import SnapshotSettings
from decube.config.sections.store import StoreSettings


class Settings(Section, frozen=True, kw_only=True):
    """All sections. Immutable; created by `config.load`."""

    node: NodeSettings = NodeSettings()
    store: StoreSettings = StoreSettings()
    cluster: ClusterSettings = ClusterSettings()
    etcd: EtcdSettings = EtcdSettings()
    api: ApiSettings = ApiSettings()
    replication: ReplicationSettings = ReplicationSettings()
    snapshot: SnapshotSettings = SnapshotSettings()
    logging: LoggingSettings = LoggingSettings()
    security: SecuritySettings = SecuritySettings()
    access: AccessSettings = AccessSettings()
    jobs: JobsSettings = JobsSettings()
    orchestrator: OrchestratorSettings = OrchestratorSettings()
    notifications: NotificationSettings = NotificationSettings()
    alerts: AlertSettings = AlertSettings()
