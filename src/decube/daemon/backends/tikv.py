"""The backend `tikv`: serves etcd's API on a TiKV cluster, and uses that port itself.

The port closes last, because all other requests of this server need it.
"""

from __future__ import annotations

import secrets
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.daemon.certificates import core_tls
from decube.kit.errors import Unavailable
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.store.remote import RemoteOptions, RemoteStore, TlsOptions
from decube.store.tikv import TikvOptions, TikvPort

if TYPE_CHECKING:
    from contextlib import AsyncExitStack

    from decube.config.settings import Settings
    from decube.daemon.listeners import Listeners
    from decube.daemon.node_state import NodeState
    from decube.store.embedded import EtcdListenerOptions

_SECRET_BYTES: Final = 32
# Longer than the cluster needs for a new leader of a region.
_TAKEOVER_S_MAX: Final = 4.0


async def open_tikv(
    facts: NodeState, listeners: Listeners, resources: AsyncExitStack
) -> RemoteStore:
    """Open the port and connect to it. Raises `StartFailure`."""
    settings = facts.settings
    port = await listeners.open_etcd(lambda listener: _open_port(settings, listener))
    resources.push_async_callback(port.stop)
    tls = core_tls(settings, "etcd")
    own = None
    if tls is not None:
        own = TlsOptions(ca_file=tls.ca_file, cert_file=tls.cert_file, key_file=tls.key_file)
    store = RemoteStore(
        RemoteOptions(
            # A certificate is valid for the advertised address.
            endpoints=(facts.etcd_address if tls else port.address,),
            tls=own,
            identify=port.identify,
            request_timeout_s=settings.store.request_timeout.seconds,
            backend="tikv",
        )
    )
    resources.push_async_callback(store.close)
    return store


async def _open_port(settings: Settings, listener: EtcdListenerOptions) -> TikvPort:
    named = settings.store
    options = TikvOptions(
        endpoints=named.endpoints,
        ca_file=_path(named.ca_file),
        cert_file=_path(named.cert_file),
        key_file=_path(named.key_file),
        timeout_s=named.request_timeout.seconds,
        takeover_s=min(named.leader_ttl.seconds, _TAKEOVER_S_MAX),
        txn_operations_max=settings.etcd.max_txn_ops,
        secret=secrets.token_hex(_SECRET_BYTES).encode(),
    )
    try:
        return await TikvPort.open(options, listener)
    except Unavailable as error:
        if error.details.get("reason") != "unreachable":
            raise
        raise StartFailure(
            f"{error.message}; its placement drivers are {', '.join(named.endpoints)}",
            ExitCode.STORE_UNREACHABLE,
            hint="check that the cluster runs and that store.endpoints is correct",
        ) from error


def _path(text: str) -> Path | None:
    return Path(text) if text else None
