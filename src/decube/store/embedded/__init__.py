"""The store in this process: the engine of `crates/engine`, durable or in memory.

Outside this package only `store.remote`, `store.tikv`, `store.digests` and the gossip of
`parts.etcd_clusters` import the extension module.
"""

from __future__ import annotations

from decube.store.embedded.listener import EtcdListener
from decube.store.embedded.logs import CoreLogs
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
    OwnerToken,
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
    "OwnerToken",
    "ReplayLog",
    "RestoredStore",
    "import_etcd_file",
    "restore_offline",
]
