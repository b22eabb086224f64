"""Where a store that others operate is, according to the settings."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.kit.net.addresses import parse_address

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.config.settings import Settings
    from decube.kit.net.addresses import Address

_POSTGRES_PORT: Final = 5432


def store_addresses(settings: Settings) -> Iterator[Address]:
    """Yield the TCP addresses of the backends `etcd`, `postgres` and `tikv`."""
    store = settings.store
    if store.backend in ("etcd", "tikv"):
        for endpoint in store.endpoints:
            yield parse_address(endpoint.rpartition("//")[2].rstrip("/"))
    elif store.backend == "postgres" and "://" in store.url:
        hosts = store.url.partition("://")[2].rpartition("@")[2].partition("?")[0].partition("/")[0]
        for host in hosts.split(","):
            has_port = ":" in host.rpartition("]")[2]
            # The driver reports a wrong URL, without quoting it.
            with suppress(ValueError):
                if host and not host.startswith("%"):  # not the directory of a socket
                    yield parse_address(host if has_port else f"{host}:{_POSTGRES_PORT}")
