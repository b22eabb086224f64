"""The embedded store: the engine of `crates/engine` in this process, durable or in memory."""

from __future__ import annotations

from decube.store.embedded.core_logs import CoreLogs
from decube.store.embedded.listener import EtcdListener
from decube.store.embedded.offline import (
    ReplayLog,
    RestoredStore,
    import_etcd_file,
    restore_offline,
)
from decube.store.embedded.options import (
    EmbeddedOptions,
    EtcdListenerOptions,
    JwtOptions,
    ListenerTls,
    ListenerTlsStatus,
)
from decube.store.embedded.store import EmbeddedStore

__all__ = [
    "CoreLogs",
    "EmbeddedOptions",
    "EmbeddedStore",
    "EtcdListener",
    "EtcdListenerOptions",
    "JwtOptions",
    "ListenerTls",
    "ListenerTlsStatus",
    "ReplayLog",
    "RestoredStore",
    "import_etcd_file",
    "restore_offline",
]
