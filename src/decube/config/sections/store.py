"""Section `store`: which store holds the data."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta

from decube.config import parsers
from decube.config.sections.base import (
    Section,
    integer_setting,
    path_setting,
    secret_setting,
    string_setting,
)
from decube.kit.durations import Duration, parse_duration


class StoreSettings(Section, frozen=True, kw_only=True):
    """The store of all objects."""

    backend: Annotated[
        Literal["embedded", "auto", "cluster", "etcd", "postgres", "tikv"],
        Meta(
            description="`embedded`: the engine in this process. `auto`: that engine until three "
            "servers have joined, then an etcd cluster on them. `cluster`: an etcd cluster that "
            "DeCube runs on the machines of `node.peer_addresses`. `etcd`: an existing cluster. "
            "`postgres`: the PostgreSQL database of `store.url`. "
            "`tikv`: an existing TiKV cluster (experimental)."
        ),
    ] = "embedded"
    engine: Annotated[
        Literal["log", "disk", "memory"],
        Meta(
            description="Engine of the embedded store. `log` keeps all data in memory and on the "
            "disk, `disk` keeps only the keys in memory, and `memory` loses all data when it "
            "stops. With the orchestrator, the default is `disk`."
        ),
    ] = "log"
    log_retention: Annotated[
        Duration,
        Meta(description="Time for which log segments are kept after a checkpoint covers them."),
    ] = parse_duration("24h")
    log_retention_bytes: Annotated[
        int, integer_setting("Maximum size of these segments in bytes.", least=0)
    ] = 1 << 30
    endpoints: Annotated[
        tuple[str, ...],
        string_setting(
            "Endpoints of the backend `etcd`, or placement drivers of `tikv`: host:port, or "
            "http(s)://host:port.",
            parsers.read_endpoint,
        ),
    ] = ()
    url: Annotated[
        str,
        secret_setting(
            "Connection URL of the backend `postgres`, with its TLS parameters: "
            "postgres://USER:PASSWORD@HOST:5432/DATABASE?sslmode=verify-full."
        ),
    ] = ""
    default_sslmode: Annotated[
        Literal["verify-full", "prefer"],
        Meta(
            description="The `sslmode` of a `store.url` that has none, unless all its hosts are on "
            "loopback or are sockets."
        ),
    ] = "verify-full"
    ca_file: Annotated[str, path_setting("CA certificates (PEM) that verify https endpoints.")] = ""
    cert_file: Annotated[str, path_setting("Client certificate (PEM) for the endpoints.")] = ""
    key_file: Annotated[str, path_setting("Private key (PEM) of `store.cert_file`.")] = ""
    username: Annotated[
        str, Meta(description="User, if the endpoints have authentication enabled.")
    ] = ""
    password: Annotated[str, secret_setting("Password of `store.username`.")] = ""
    connect_timeout: Annotated[
        Duration, Meta(description="Time that the start waits for an endpoint to respond.")
    ] = parse_duration("10s")
    request_timeout: Annotated[
        Duration, Meta(description="Time limit of a request to an endpoint.")
    ] = parse_duration("5s")
    leader_ttl: Annotated[
        Duration,
        Meta(
            description="Shared stores: time after a leader's failure until another server leads."
        ),
    ] = parse_duration("10s")

    @property
    def uses_postgres(self) -> bool:
        """Whether the data is in the database of `url`."""
        return self.backend == "postgres"

    @property
    def implements_etcd(self) -> bool:
        """Whether this server implements etcd's API itself, so that no etcd runs."""
        return self.backend == "embedded" or self.has_front_end

    @property
    def has_front_end(self) -> bool:
        """Whether each server serves etcd's API on a shared store that does not have it."""
        return self.backend in ("postgres", "tikv")
