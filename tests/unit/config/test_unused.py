"""Keys that have no effect because of other keys are reported with the reason."""

from __future__ import annotations

import pytest

from decube.config.load import load

ENDPOINTS = {"DECUBE_STORE_BACKEND": "etcd", "DECUBE_STORE_ENDPOINTS": "127.0.0.1:2379"}


def keys_without_effect(environment: dict[str, str]) -> dict[str, str | None]:
    return {key.path: key.no_effect for key in load(environment=environment).ineffective_keys()}


@pytest.mark.parametrize(
    ("given", "path", "reason"),
    [
        (
            {"DECUBE_STORE_LEADER_TTL": "9s"},
            "store.leader_ttl",
            "applies to the backends etcd, cluster, postgres and tikv",
        ),
        (
            {"DECUBE_STORE_ENGINE": "memory", "DECUBE_ETCD_WAL_DIR": "/w"},
            "etcd.wal_dir",
            "the engine memory",
        ),
        ({"DECUBE_LOGGING_MAX_AGE": "1"}, "logging.max_age", "is not a file"),
        (
            {"DECUBE_API_REST_ENABLED": "no", "DECUBE_API_REST_CORS_ORIGINS": "*"},
            "api.rest.cors_origins",
            "api.rest.enabled is false",
        ),
        (
            {"DECUBE_API_REST_ADDRESS": ":8080", "DECUBE_API_REST_ALLOWED_HOSTS": "a.example"},
            "api.rest.allowed_hosts",
            "accepts all names",
        ),
        (
            {"DECUBE_API_GRPC_ENABLED": "no", "DECUBE_API_GRPC_MAX_MESSAGE_BYTES": "9"},
            "api.grpc.max_message_bytes",
            "api.grpc.enabled is false",
        ),
        (
            {"DECUBE_NOTIFICATIONS_MAIL_USERNAME": "decube"},
            "notifications.mail_username",
            "mail_server is empty",
        ),
        (
            {"DECUBE_SNAPSHOT_ENABLED": "no", "DECUBE_SNAPSHOT_INTERVAL": "9m"},
            "snapshot.interval",
            "snapshot.enabled is false",
        ),
        (
            {"DECUBE_ACCESS_AUDIT_POLICY_FILE": "/p", "DECUBE_ACCESS_AUDIT_LEVEL": "request"},
            "access.audit.level",
            "policy_file has the levels",
        ),
        (
            {"DECUBE_ACCESS_AUDIT_OUTPUT": "stdout", "DECUBE_ACCESS_AUDIT_MAX_SIZE": "9"},
            "access.audit.max_size",
            "is stdout",
        ),
        (
            {"DECUBE_ACCESS_AUDIT_OUTPUT": "none", "DECUBE_ACCESS_AUDIT_MAX_BODY_BYTES": "9"},
            "access.audit.max_body_bytes",
            "is none",
        ),
        ({"DECUBE_ETCD_ELECTION_TIMEOUT": "9"}, "etcd.election_timeout", "has no election"),
        (
            {
                "DECUBE_SNAPSHOT_METADATA_CREDENTIALS": "yes",
                "DECUBE_SNAPSHOT_LOCATION": "/srv/backups",
            },
            "snapshot.metadata_credentials",
            "snapshot.location is a directory",
        ),
    ],
)
def test_a_key_that_another_disables_is_reported(
    given: dict[str, str], path: str, reason: str
) -> None:
    found = keys_without_effect(given)
    assert list(found) == [path]
    assert reason in str(found[path])


def test_advertised_addresses_of_closed_listeners_are_reported() -> None:
    """They were accepted without effect and without a warning."""
    given = {
        "DECUBE_NODE_ADVERTISE_ADDRESS": "a:1",
        "DECUBE_API_REST_ADVERTISE_ADDRESS": "a:2",
        "DECUBE_API_GRPC_ADVERTISE_ADDRESS": "a:3",
        "DECUBE_REPLICATION_ADVERTISE_ADDRESS": "a:4",
    }
    closed = {"DECUBE_API_REST_ENABLED": "no", "DECUBE_API_GRPC_ENABLED": "no"}
    assert len(keys_without_effect(ENDPOINTS | closed | given)) == len(given)
    assert list(keys_without_effect(given)) == ["replication.advertise_address"]


def test_with_a_shared_etcd_all_keys_of_the_embedded_store_are_reported() -> None:
    given = {
        "DECUBE_ETCD_AUTO_COMPACTION_RETENTION": "9h",
        "DECUBE_ETCD_QUOTA_BACKEND_BYTES": "9",
        "DECUBE_NODE_LISTEN_ADDRESS": ":9",
        "DECUBE_STORE_LOG_RETENTION_BYTES": "9",
    }
    assert len(keys_without_effect(ENDPOINTS | given)) == len(given)
    assert keys_without_effect(ENDPOINTS) == {}


def test_effective_keys_of_log_files_and_the_log_engine_are_not_reported() -> None:
    given = {
        "DECUBE_LOGGING_OUTPUT": "/var/log/decube/decube.log",
        "DECUBE_LOGGING_MAX_AGE": "1",
        "DECUBE_ETCD_WAL_DIR": "/w",
    }
    assert keys_without_effect(given) == {}
