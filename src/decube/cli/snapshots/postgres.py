"""The target of a restore whose `--config` has the backend `postgres`."""

from __future__ import annotations

from contextlib import AsyncExitStack, asynccontextmanager
from typing import TYPE_CHECKING, Final

from decube.cli.server.start import StartupOptions
from decube.config.store_addresses import postgres_url
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.cli.snapshots.options import OfflineOptions
    from decube.store.remote import RemoteStore

_TIMEOUT_S: Final = 30.0
# The old server may have had a higher limit than the default.
_REQUEST_BYTES_MAX: Final = 64 << 20


def configured_postgres_url(options: OfflineOptions) -> str:
    """Return the URL of the database to restore into, or "". Raises `Invalid`."""
    if options.config is None:
        return ""
    settings = StartupOptions(options.config).load_with_kept_defaults().settings
    if not settings.store.uses_postgres:
        return ""
    if options.from_etcd or options.to_time or options.to_revision is not None:
        raise Invalid(
            "a file of etcd or a point in time cannot be restored into PostgreSQL",
            field="config",
            hint="restore it with --data-dir, then use `decube migrate`",
        )
    return postgres_url(settings)


@asynccontextmanager
async def open_postgres(url: str, first_revision: int) -> AsyncIterator[RemoteStore]:
    """Serve the database on a guarded port of this process, and yield a client with all rights."""
    from decube.store.embedded import EtcdListenerOptions
    from decube.store.front_end import FrontEndOptions, FrontEndPort
    from decube.store.remote import RemoteOptions, RemoteStore

    options = FrontEndOptions(postgres_url=url, timeout_s=_TIMEOUT_S, first_revision=first_revision)
    listener = EtcdListenerOptions(
        address="127.0.0.1:0", is_guarded=True, request_bytes_max=_REQUEST_BYTES_MAX
    )
    async with AsyncExitStack() as resources:
        port = await FrontEndPort.open(options, listener)
        resources.push_async_callback(port.stop)
        store = RemoteStore(
            RemoteOptions(
                endpoints=(port.address,),
                identify=port.identify,
                request_timeout_s=_TIMEOUT_S,
                patient=True,
            )
        )
        resources.push_async_callback(store.close)
        yield store
