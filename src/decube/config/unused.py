"""Finds settings that have no effect because of others, such as those of a disabled API.

If several conditions apply to a key, the first gives the reason.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from decube.config.clusters import runs_etcd_member
from decube.config.keys import keys

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from decube.config.settings import Settings


@dataclass(frozen=True, slots=True)
class _IneffectiveKeysRule:
    """A condition under which the keys with these prefixes have no effect."""

    prefixes: tuple[str, ...]
    holds: Callable[[Settings], bool]
    reason: str


def _uses_etcd_backend(settings: Settings) -> bool:
    return settings.store.backend == "etcd"


_CONDITIONS: Final = (
    _IneffectiveKeysRule(
        (
            "node.listen_address",
            "node.advertise_address",
            "etcd.",
        ),
        _uses_etcd_backend,
        "it applies to the backends embedded and cluster; this etcd cluster has its own flags",
    ),
    _IneffectiveKeysRule(
        (
            "store.engine",
            "store.log_retention",
            "etcd.auth_token",
            "etcd.bcrypt_cost",
        ),
        lambda settings: settings.store.backend not in ("embedded", "auto"),
        "it applies to the backend embedded",
    ),
    _IneffectiveKeysRule(
        ("etcd.max_connections", "etcd.name"),
        lambda settings: settings.store.backend in ("cluster", "etcd"),
        "it applies to the backends embedded, postgres and tikv",
    ),
    _IneffectiveKeysRule(
        (
            "etcd.data_dir",
            "etcd.wal_dir",
            "etcd.snapshot_count",
            "etcd.max_snapshots",
            "etcd.max_wals",
            "etcd.quota_backend_bytes",
        ),
        lambda settings: settings.store.has_front_end,
        "this backend has no data on this server",
    ),
    _IneffectiveKeysRule(
        ("cluster.own_address",),
        lambda settings: not runs_etcd_member(settings),
        "it applies to the backend cluster",
    ),
    _IneffectiveKeysRule(
        ("cluster.re", "cluster.etcd_", "etcd.snapshot_catchup_entries"),
        lambda settings: settings.store.backend not in ("auto", "cluster"),
        "it applies to the backend cluster",
    ),
    _IneffectiveKeysRule(
        ("etcd.heartbeat_interval", "etcd.election_timeout"),
        lambda settings: settings.store.implements_etcd,
        "this store has no elections of etcd",
    ),
    _IneffectiveKeysRule(
        ("store.endpoints",),
        lambda settings: settings.store.backend not in ("etcd", "tikv"),
        "it applies to the backends etcd and tikv",
    ),
    _IneffectiveKeysRule(
        ("store.url", "store.default_sslmode"),
        lambda settings: not settings.store.uses_postgres,
        "it applies to the backend postgres",
    ),
    _IneffectiveKeysRule(
        ("store.connect_timeout",),
        lambda settings: not _uses_etcd_backend(settings),
        "it applies to the backend etcd",
    ),
    _IneffectiveKeysRule(
        ("store.username", "store.password"),
        lambda settings: settings.store.implements_etcd,
        "it applies to the backends etcd and cluster",
    ),
    _IneffectiveKeysRule(
        ("store.request_timeout", "store.leader_ttl"),
        lambda settings: settings.store.backend == "embedded",
        "it applies to the backends etcd, cluster, postgres and tikv",
    ),
    _IneffectiveKeysRule(
        ("store.ca_file", "store.cert_file", "store.key_file"),
        lambda settings: settings.store.backend == "embedded",
        "it applies to the backends etcd, cluster and tikv",
    ),
    _IneffectiveKeysRule(
        (
            "etcd.data_dir",
            "etcd.wal_dir",
            "etcd.snapshot_count",
            "etcd.max_snapshots",
            "etcd.max_wals",
            "store.log_retention",
        ),
        lambda settings: settings.store.engine == "memory",
        "the engine memory has no files",
    ),
    _IneffectiveKeysRule(
        ("logging.max_",),
        lambda settings: settings.logging.output in ("stdout", "stderr"),
        "it applies to log files, and logging.output is not a file",
    ),
    _IneffectiveKeysRule(
        ("access.audit.level", "access.audit.max", "access.audit.policy"),
        lambda settings: settings.access.audit.output == "none",
        "access.audit.output is none",
    ),
    _IneffectiveKeysRule(
        ("access.audit.level",),
        lambda settings: bool(settings.access.audit.policy_file),
        "access.audit.policy_file has the levels",
    ),
    _IneffectiveKeysRule(
        ("access.audit.max_size", "access.audit.max_backups", "access.audit.max_age"),
        lambda settings: settings.access.audit.output == "stdout",
        "it applies to files, and access.audit.output is stdout",
    ),
    _IneffectiveKeysRule(
        (
            "api.rest.address",
            "api.rest.advertise",
            "api.rest.cors",
            "api.rest.allowed",
            "api.rest.cluster",
            "api.rest.max",
            "api.rest.time",
        ),
        lambda settings: not settings.api.rest.enabled,
        "api.rest.enabled is false",
    ),
    _IneffectiveKeysRule(
        ("api.rest.allowed_hosts",),
        lambda settings: not settings.api.rest.address.is_loopback,
        "api.rest.address is not on loopback, and such a listener accepts all names",
    ),
    _IneffectiveKeysRule(
        ("api.grpc.address", "api.grpc.advertise", "api.grpc.max"),
        lambda settings: not settings.api.grpc.enabled,
        "api.grpc.enabled is false",
    ),
    _IneffectiveKeysRule(
        (
            "jobs.insecure",
            "jobs.executor_ttl",
            "jobs.file_",
            "jobs.history",
            "jobs.log_",
            "jobs.proctor_api",
            "jobs.secret_key_file",
        ),
        lambda settings: not settings.jobs.enabled,
        "jobs.enabled is false",
    ),
    _IneffectiveKeysRule(
        ("notifications.mail_username", "notifications.mail_password"),
        lambda settings: not settings.notifications.mail_server,
        "notifications.mail_server is empty",
    ),
    _IneffectiveKeysRule(
        (
            "orchestrator.address",
            "orchestrator.agent_enabled",
            "orchestrator.node_timeout",
            "orchestrator.secret_key_file",
            "orchestrator.terminal_pods_max",
        ),
        lambda settings: not settings.orchestrator.enabled,
        "orchestrator.enabled is false",
    ),
    _IneffectiveKeysRule(
        ("snapshot.interval", "snapshot.retention_count", "snapshot.retention_periods"),
        lambda settings: not settings.snapshot.enabled,
        "snapshot.enabled is false",
    ),
    _IneffectiveKeysRule(
        ("snapshot.metadata_credentials",),
        lambda settings: "://" not in settings.snapshot.location + settings.jobs.log_location,
        "it applies to buckets, and snapshot.location is a directory",
    ),
)


def ineffective_keys(settings: Settings) -> Mapping[str, str]:
    """Return the keys that have no effect, each with the reason."""
    reasons: dict[str, str] = {}
    for condition in _CONDITIONS:
        if condition.holds(settings):
            for path in keys():
                if path.startswith(condition.prefixes):
                    reasons.setdefault(path, condition.reason)
    return reasons
