"""Where a store that others operate is, according to the settings."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final
from urllib.parse import unquote

from decube.kit.net.addresses import Address, parse_address

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.config.settings import Settings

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


def needs_default_sslmode(settings: Settings) -> bool:
    """Return whether `store.url` has no `sslmode`, and may lead to another machine."""
    if not settings.store.uses_postgres:
        return False
    location, _, query = settings.store.url.partition("://")[2].rpartition("@")[2].partition("?")
    parameters = [parameter.partition("=")[::2] for parameter in query.split("&")]
    if any(name == "sslmode" for name, _ in parameters):
        return False
    hosts = [_without_port(host) for host in location.partition("/")[0].split(",")]
    for name, value in parameters:
        if unquote(name) in ("host", "hostaddr"):
            hosts += unquote(value).split(",")
    return not all(
        not host or host.startswith("/") or Address(host, 0).is_loopback for host in hosts
    )


def postgres_url(settings: Settings) -> str:
    """Return the URL with which to connect. The driver's own default verifies no server."""
    url = settings.store.url
    # With "ssl=true" or "sslrootcert=system", the driver's default is stricter than "prefer".
    if settings.store.default_sslmode == "prefer" or not needs_default_sslmode(settings):
        return url
    return f"{url}{'&' if '?' in url else '?'}sslmode=verify-full"


def _without_port(host: str) -> str:
    return host[1:].partition("]")[0] if host.startswith("[") else unquote(host.partition(":")[0])
