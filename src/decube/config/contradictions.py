"""Finds valid values that do not work together. Pure.

The rules of a section with many of its own are in its module; the others are here.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.config import clusters, listener_tls, listening, replication
from decube.config.keys import keys, value_of
from decube.kit.durations import Duration

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator

    from decube.config.settings import Settings

_ABOVE_ZERO: Final = frozenset(
    {
        "access.max_staleness",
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


def contradictions(
    settings: Settings, given: Collection[str], where: Callable[[str], str]
) -> list[str]:
    """Return one line for each contradiction, with the place of the key that it names first.

    `given` are the keys with a value from any source; `where` returns the place of a key.
    """
    found = [
        *listener_tls.contradictions(settings),
        *replication.contradictions(settings),
        *clusters.contradictions(settings),
        *listening.contradictions(settings),
        *_durations(settings, given),
        *_jobs(settings),
    ]
    return [line + where(line.partition(":")[0]) for line in found] + list(_store(settings, where))


def _store(settings: Settings, where: Callable[[str], str]) -> Iterator[str]:
    store = settings.store
    if store.backend in ("etcd", "tikv") and not store.endpoints:
        usual = "127.0.0.1:2379"
        yield (
            f"store.endpoints: the backend {store.backend} needs at least one, like {usual}"
            + where("store.backend")
        )
    if store.backend == "tikv":
        yield from _tikv(settings)
    if settings.cluster.secret and settings.cluster.secret_file:
        yield "cluster.secret and cluster.secret_file exclude each other: set one of them"
    if bool(store.cert_file) != bool(store.key_file):
        yield "store.cert_file and store.key_file go together: set both or none"
    if bool(store.username) != bool(store.password):
        yield "store.username and store.password go together: set both or none"


def _tikv(settings: Settings) -> Iterator[str]:
    if bool(settings.store.cert_file) != bool(settings.store.ca_file):
        yield "store.ca_file and store.cert_file go together on the backend tikv: set both or none"
    if not settings.store.cert_file and any(
        one.startswith("https:") for one in settings.store.endpoints
    ):
        yield "store.cert_file: a TiKV cluster with TLS needs a certificate, a key and a CA"
    tls = listener_tls.tls_of(settings, "etcd")
    if tls is not None and tls.authorities is None:
        yield (
            "security.ca_file: with the backend tikv, servers are clients of each other's etcd port"
            " and need the CA of its certificates; set client_auth to request if other clients have"
            " none"
        )


def _jobs(settings: Settings) -> Iterator[str]:
    if settings.orchestrator.node_timeout < _NODE_TIMEOUT_MIN:
        yield f"orchestrator.node_timeout: must be at least {_NODE_TIMEOUT_MIN}"
    if settings.jobs.executor_ttl < _EXECUTOR_TTL_MIN:
        yield f"jobs.executor_ttl: must be at least {_EXECUTOR_TTL_MIN}"


def _durations(settings: Settings, given: Collection[str]) -> Iterator[str]:
    for path in keys():
        value = value_of(settings, path)
        if path not in given or not isinstance(value, Duration):
            continue
        if value < Duration(0):
            yield f"{path}: must not be negative"
        elif value == Duration(0) and path in _ABOVE_ZERO:
            yield f"{path}: must be longer than 0"
