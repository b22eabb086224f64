"""The row in which the servers tell the managers of etcd which machines may join."""

from __future__ import annotations

from typing import Final

from decube.etcd_clusters.etcd_api.shared_keys import SETTINGS, SharedSettings
from decube.store.table import Table

SHARED_SETTINGS: Final = Table(SETTINGS, SharedSettings, "etcd's settings").row()
