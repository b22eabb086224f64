"""Validates settings against each other. Larger sections have their rules in own modules."""

from __future__ import annotations

from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING, Final

from decube.config import clusters, listeners, replication
from decube.config.keys import keys, setting_value
from decube.kit.durations import Duration
from decube.model.cluster_networks import describe_conflict
from decube.model.virtual_addresses import POOL_SIZE_MAX, pool_addresses

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator

    from decube.config.settings import Settings

_POSITIVE_DURATIONS: Final = frozenset(
    {
        "access.max_staleness",
        "alerts.delay",
        "api.rest.idle_timeout",
        "api.rest.timeout",
        "cluster.replace_after",
        "etcd.auth_token_ttl",
        "etcd.watch_progress_notify_interval",
        "node.shutdown_timeout",
        "replication.peer_timeout",
        "replication.retry_interval",
        "security.handshake_timeout",
        "security.reload_interval",
        "snapshot.interval",
        "store.connect_timeout",
        "store.leader_ttl",
        "store.request_timeout",
    }
)

_EXECUTOR_TTL_MIN: Final = Duration.of_seconds(5)
_NODE_TIMEOUT_MIN: Final = Duration.of_seconds(15)


def validate_settings(
    settings: Settings, given: Collection[str], origin_of: Callable[[str], str]
) -> list[str]:
    """Return an error for each conflict. `origin_of` tells where a key in `given` was set."""
    errors = [
        *listeners.validate_tls(settings),
        *_validate_required_access(settings),
        *replication.validate_replication_settings(settings),
        *clusters.validate_cluster_settings(settings),
        *listeners.validate_addresses(settings),
        *_validate_durations(settings, given),
        *_validate_timeouts(settings),
        *_validate_networks(settings),
        *_validate_virtual_addresses(settings),
    ]
    return [line + origin_of(line.partition(":")[0]) for line in errors] + list(
        _validate_store(settings, origin_of)
    )


def _validate_required_access(settings: Settings) -> Iterator[str]:
    if not settings.access.required:
        return
    if settings.access.insecure_open_routes:
        yield "access.insecure_open_routes: it cannot be combined with access.required"
    has_etcd_port = "etcd" not in listeners.disabled_listeners(settings)
    if has_etcd_port and not listeners.requires_client_certificates(settings, "etcd"):
        yield (
            "access.required: the etcd port would accept anonymous clients: set "
            "security.issue_certificates, or security.tls_enabled with a ca_file for that listener"
        )


def _validate_store(settings: Settings, origin_of: Callable[[str], str]) -> Iterator[str]:
    store = settings.store
    if store.backend in ("etcd", "tikv") and not store.endpoints:
        example = "127.0.0.1:2379"
        yield (
            f"store.endpoints: the backend {store.backend} needs at least one, like {example}"
            + origin_of("store.backend")
        )
    if store.backend == "tikv":
        yield from _validate_tikv(settings)
    if store.backend == "postgres":
        yield from _validate_postgres(settings, origin_of)
    if store.has_front_end:
        yield from _validate_front_end(settings)
    if settings.cluster.secret and settings.cluster.secret_file:
        yield "cluster.secret and cluster.secret_file exclude each other: set one of them"
    if bool(store.cert_file) != bool(store.key_file):
        yield "store.cert_file and store.key_file go together: set both or none"
    if bool(store.username) != bool(store.password):
        yield (
            "store.username and store.password do not apply to the backend postgres: write the "
            "user and the password into store.url"
            if store.backend == "postgres"
            else "store.username and store.password go together: set both or none"
        )


def _validate_tikv(settings: Settings) -> Iterator[str]:
    if bool(settings.store.cert_file) != bool(settings.store.ca_file):
        yield "store.ca_file and store.cert_file go together on the backend tikv: set both or none"
    if not settings.store.cert_file and any(
        endpoint.startswith("https:") for endpoint in settings.store.endpoints
    ):
        yield "store.cert_file: a TiKV cluster with TLS needs a certificate, a key and a CA"


def _validate_postgres(settings: Settings, origin_of: Callable[[str], str]) -> Iterator[str]:
    store = settings.store
    if not store.url.isprintable() or store.url != store.url.strip():
        # Other messages would quote a name that looks correct.
        yield (
            "store.url: remove the invisible character, such as a line ending, a byte order mark "
            "or a space at an end" + origin_of("store.url")
        )
    elif not store.url.startswith(("postgres://", "postgresql://")):
        yield (
            "store.url: the backend postgres needs one like postgres://USER:PASSWORD@HOST/DATABASE"
            + origin_of("store.url" if store.url else "store.backend")
        )
    elif "@" in store.url.partition("?")[2] or store.url.count("@") > 1:
        # A part of the password could count as a host, which messages name.
        yield "store.url: in names and passwords, write @ as %40 and ? as %3F" + origin_of(
            "store.url"
        )
    # Ignoring them would leave the server's certificate unverified.
    if store.ca_file or store.cert_file:
        yield (
            "store.ca_file and store.cert_file do not apply to the backend postgres: add "
            "sslmode=verify-full, sslrootcert, sslcert and sslkey to store.url"
        )


def _validate_front_end(settings: Settings) -> Iterator[str]:
    tls = listeners.listener_tls_settings(settings, "etcd")
    if tls is not None and tls.ca is None:
        yield (
            f"security.ca_file: with the backend {settings.store.backend}, servers are clients of"
            " each other's etcd port and need the CA of its certificates; set client_auth to"
            " request if other clients have none"
        )


def _validate_timeouts(settings: Settings) -> Iterator[str]:
    if settings.orchestrator.node_timeout < _NODE_TIMEOUT_MIN:
        yield f"orchestrator.node_timeout: must be at least {_NODE_TIMEOUT_MIN}"
    if settings.jobs.executor_ttl < _EXECUTOR_TTL_MIN:
        yield f"jobs.executor_ttl: must be at least {_EXECUTOR_TTL_MIN}"


def _validate_networks(settings: Settings) -> Iterator[str]:
    """Check that the networks fit together. An empty setting is checked when the store is open."""
    pods, services = settings.orchestrator.pod_network, settings.orchestrator.service_network
    if pods and services and (conflict := describe_conflict(pods, services)):
        yield conflict


def _validate_virtual_addresses(settings: Settings) -> Iterator[str]:
    orchestrator, node = settings.orchestrator, settings.node
    pool, api = pool_addresses(orchestrator.load_balancer_pool), orchestrator.virtual_address
    if len(pool) > POOL_SIZE_MAX:
        yield f"orchestrator.load_balancer_pool: it has more than {POOL_SIZE_MAX} addresses"
    own = {node.advertise_host, *(peer.host for peer in node.peer_addresses)}
    cidrs = f"{orchestrator.pod_network},{orchestrator.service_network}".split(",")
    networks = [ip_network(cidr.strip()) for cidr in cidrs if cidr]
    for key, ips in (("virtual_address", (api,) if api else ()), ("load_balancer_pool", pool)):
        if taken := sorted(own.intersection(ips)):
            yield f"orchestrator.{key}: {taken[0]} is a server's own address: choose a free one"
        for network in networks:
            if any(ip_address(ip) in network for ip in ips):
                yield f"orchestrator.{key}: it overlaps the cluster's network {network}"
    if api in pool:
        yield f"orchestrator.virtual_address: {api} is also in orchestrator.load_balancer_pool"
    listener, wildcard = orchestrator.address, "[::]" if ":" in api else ""
    if api and not (listener.host == "::" if wildcard else listener.is_any):
        yield (
            "orchestrator.virtual_address: the API must listen on all interfaces: set "
            f"orchestrator.address to {wildcard}:{listener.port}"
        )


def _validate_durations(settings: Settings, given: Collection[str]) -> Iterator[str]:
    for path in keys():
        value = setting_value(settings, path)
        if path not in given or not isinstance(value, Duration):
            continue
        if value < Duration(0):
            yield f"{path}: must not be negative"
        elif value == Duration(0) and path in _POSITIVE_DURATIONS:
            yield f"{path}: must be longer than 0"
