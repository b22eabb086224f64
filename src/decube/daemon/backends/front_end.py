"""The backends `postgres` and `tikv`: the server serves etcd's API on them, and uses that port.

The port closes last, because all other requests of this server need it.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.config.listeners import listener_tls_settings
from decube.config.store_addresses import postgres_url
from decube.kit.errors import Unavailable
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.kit.net.addresses import parse_address
from decube.store.embedded import ListenerTls
from decube.store.front_end import FrontEndOptions, FrontEndPort
from decube.store.remote import RemoteOptions, RemoteStore, TlsOptions
from decube.store.remote.restore import reject_partial_restore

if TYPE_CHECKING:
    from contextlib import AsyncExitStack

    from decube.config.settings import Settings
    from decube.daemon.listeners import Listeners
    from decube.etcd_clusters.pki.certificates import MemberTls
    from decube.server_state import NodeState
    from decube.store.embedded import EtcdListenerOptions

# Longer than the cluster needs for a new leader of a region.
_TAKEOVER_S_MAX: Final = 4.0


async def open_front_end(
    node: NodeState,
    listeners: Listeners,
    resources: AsyncExitStack,
    derived: MemberTls | None,
    postgres_position: tuple[int, ...],
) -> tuple[FrontEndPort, RemoteStore]:
    """Serve etcd's API on the shared store, and connect to that port. Raises `StartFailure`."""
    settings = node.settings
    port = await listeners.open_etcd(
        lambda listener: _open_etcd_port(settings, listener, derived, postgres_position)
    )
    resources.push_async_callback(port.stop)
    endpoint, tls = _route_to_own_port(node, port, derived)
    store = RemoteStore(
        RemoteOptions(
            endpoints=(endpoint,),
            tls=tls,
            identify=port.identify,
            request_timeout_s=settings.store.request_timeout.seconds,
            backend=settings.store.backend,
        )
    )
    resources.push_async_callback(store.close)
    await reject_partial_restore(store)
    return port, store


def _route_to_own_port(
    node: NodeState, port: FrontEndPort, derived: MemberTls | None
) -> tuple[str, TlsOptions | None]:
    if derived is not None:
        bound, own = parse_address(port.address), derived.client
        address = f"https://127.0.0.1:{bound.port}" if bound.is_any else node.etcd_address
        return address, TlsOptions(
            ca_file=own.ca_file, cert_file=own.cert_file, key_file=own.key_file
        )
    if (tls := listener_tls_settings(node.settings, "etcd")) is None:
        return port.address, None
    # The certificate is valid for the advertised address.
    return node.etcd_address, TlsOptions(
        ca_file=tls.ca.path if tls.ca else None,
        cert_file=tls.certificate.path,
        key_file=tls.private_key.path,
    )


async def _open_etcd_port(
    settings: Settings,
    listener: EtcdListenerOptions,
    derived: MemberTls | None,
    postgres_position: tuple[int, ...],
) -> FrontEndPort:
    if derived is not None:
        tls = ListenerTls(
            cert_file=derived.server.cert_file,
            key_file=derived.server.key_file,
            ca_file=derived.server.ca_file,
            client_auth="require",
            reload_interval_s=settings.security.reload_interval.seconds,
            handshake_timeout_s=settings.security.handshake_timeout.seconds,
        )
        listener = replace(listener, tls=tls)
    config = settings.store
    options = FrontEndOptions(
        postgres_url=postgres_url(settings) if config.uses_postgres else None,
        postgres_position=postgres_position,
        endpoints=config.endpoints,
        ca_file=_optional_path(config.ca_file),
        cert_file=_optional_path(config.cert_file),
        key_file=_optional_path(config.key_file),
        timeout_s=config.request_timeout.seconds,
        takeover_s=min(config.leader_ttl.seconds, _TAKEOVER_S_MAX),
        txn_operations_max=settings.etcd.max_txn_ops,
    )
    try:
        return await FrontEndPort.open(options, listener)
    except Unavailable as error:
        if error.details.get("reason") == "rolled_back":
            hint = "use a database that has these writes, or accept their loss"
            raise StartFailure(error.message, ExitCode.STORE_MISSING, hint=hint) from error
        if error.details.get("reason") != "unreachable":
            raise
        if config.uses_postgres:
            general = "check that PostgreSQL runs and that store.url is correct"
            hint = str(error.details.get("hint", general))
            raise StartFailure(error.message, ExitCode.STORE_UNREACHABLE, hint=hint) from error
        raise StartFailure(
            f"{error.message}; its placement drivers are {', '.join(config.endpoints)}",
            ExitCode.STORE_UNREACHABLE,
            hint="check that the cluster runs and that store.endpoints is correct",
        ) from error


def _optional_path(value: str) -> Path | None:
    return Path(value) if value else None
