"""Every setting has an effect that a test checks.

The table names the test of each key. A new key needs a row, and its test must mention the key.
"""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from decube.config.keys import Key, keys

TESTS = Path(__file__).parents[2]
SERVER = "integration/daemon/test_lifecycle.py"
EXIT_CODES = "integration/daemon/test_exit_codes.py"
SETTINGS = "integration/daemon/test_settings.py"
SECURED = "integration/access/test_secured_server.py"
SHARED_STORE = "integration/daemon/test_shared_store.py"
VAULT = "integration/programs/test_vault_secrets.py"
GIT_HOSTS = "integration/jobs/test_source_hosts.py"
OUTAGES = "integration/store_remote/test_outages.py"
REMOTE_TLS = (
    "integration/store_remote/test_tls.py::"
    "test_a_connection_requires_trusted_certificates_on_both_sides"
)
REMOTE_USER = "integration/store_remote/test_users.py::test_a_server_uses_the_user_of_its_settings"
LIMITS_OF_REST = f"{SETTINGS}::test_bodies_connections_and_slow_clients_of_rest_have_limits"
KEPT_FILES = (
    "unit/daemon/backends/test_store_options.py::"
    "test_checkpoints_and_log_retention_follow_the_settings"
)
LOG_FILE = "integration/daemon/test_log_file.py::test_a_moved_log_file_is_created_again"
PEER_ATTEMPTS = (
    "integration/daemon/test_replication_settings.py::"
    "test_a_silent_peer_is_down_after_the_set_number_of_attempts"
)
SNAPSHOTS = "integration/snapshots/test_settings.py"
OLD_LOG_FILES = (
    "integration/daemon/test_log_file.py::test_old_log_files_are_removed_by_number_and_age"
)

CLUSTER_OPTIONS = (
    "unit/daemon/backends/test_local_member.py::test_the_settings_reach_etcd_and_gossip"
)
MAPPED_PORTS = "unit/daemon/test_node_state.py::test_mapped_ports_are_advertised"

DEFAULTS = "unit/config/test_changed_defaults.py"
AUDIT = "unit/access/audit/test_opening.py"
AUDIT_LIMITS = f"{AUDIT}::test_the_settings_limit_bodies_and_files"

NOTIFICATIONS = "unit/jobs/notifications/test_settings.py::test_notifications_follow_the_settings"
ETCD_USERS = "integration/etcd_users/test_tokens.py"
KUBECTL = "integration/orchestrator/test_kubectl.py"
JOB_LOGS = "unit/jobs/logs/test_service.py"

KEY_TESTS = {
    "access.max_staleness": "unit/access/test_freshness.py::"
    "test_a_server_that_lost_the_store_rejects_after_the_set_time",
    "access.required": f"{SECURED}::test_anonymous_clients_are_rejected_on_every_port",
    "security.issue_certificates": f"{SECURED}::test_anonymous_clients_are_rejected_on_every_port",
    "access.insecure_open_routes": "integration/access/test_guarded_mode.py::"
    "test_the_opt_out_opens_the_routes_and_warns",
    "access.audit.output": f"{AUDIT}::test_with_access_control_the_log_is_in_the_data_directory",
    "access.audit.level": AUDIT_LIMITS,
    "access.audit.policy_file": f"{AUDIT}::test_a_policy_file_replaces_the_level",
    "access.audit.max_body_bytes": AUDIT_LIMITS,
    "access.audit.max_size": AUDIT_LIMITS,
    "access.audit.max_backups": AUDIT_LIMITS,
    "access.audit.max_age": AUDIT_LIMITS,
    "access.authentication_file": "integration/access/test_control.py::"
    "test_users_of_a_configured_issuer_are_accepted",
    "orchestrator.enabled": f"{KUBECTL}::test_the_owner_is_an_administrator",
    "orchestrator.address": f"{KUBECTL}::test_the_owner_is_an_administrator",
    "orchestrator.agent_enabled": "integration/containers/test_own_agent.py::"
    "test_one_command_runs_pods_on_this_machine",
    "orchestrator.certificate_names": "integration/orchestrator/test_certificate_renewal.py::"
    "test_the_api_can_listen_on_all_interfaces",
    "orchestrator.image_bytes_max": "integration/cluster_images/test_commands.py::"
    "test_size_and_quota_are_limited_and_a_removal_frees_space",
    "orchestrator.image_quota_bytes": "integration/cluster_images/test_commands.py::"
    "test_size_and_quota_are_limited_and_a_removal_frees_space",
    "orchestrator.image_cluster_quota_bytes": "integration/cluster_images/test_commands.py::"
    "test_all_namespaces_share_a_quota",
    "orchestrator.image_retention": "integration/cluster_images/test_commands.py::"
    "test_the_leader_collects_an_unused_image",
    "orchestrator.default_backups": "integration/backups/test_defaults.py::"
    "test_the_default_schedule_stays_off",
    "orchestrator.terminal_pods_max": "unit/controllers/"
    "test_pod_garbage_collector.py::test_evicted_and_then_the_oldest_pods_are_deleted",
    "orchestrator.node_timeout": "integration/orchestrator/test_node_lifecycle.py::"
    "test_silent_and_deleted_nodes_lose_their_pods",
    **{
        f"orchestrator.{name}": "integration/containers/test_cluster_networks.py::"
        "test_pods_services_and_names_use_the_settings"
        for name in ("pod_network", "service_network", "cluster_domain")
    },
    "orchestrator.pod_tunnel": "integration/containers/test_node_network.py::"
    "test_the_setting_selects_the_tunnel",
    "orchestrator.virtual_address": "integration/containers/test_virtual_addresses.py::"
    "test_addresses_are_allocated_announced_and_leave_a_paused_agent",
    "orchestrator.load_balancer_pool": "integration/containers/test_virtual_addresses.py::"
    "test_addresses_are_allocated_announced_and_leave_a_paused_agent",
    "orchestrator.reserved_addresses": "integration/orchestrator/test_service_addresses.py::"
    "test_nobody_gets_a_reserved_address",
    "orchestrator.ssh_ports": "integration/orchestrator/test_service_addresses.py::"
    "test_a_stored_service_stays_writable_and_says_why_it_is_pending",
    "orchestrator.manifests_dir": "integration/orchestrator/test_manifest_directory.py::"
    "test_a_change_is_applied_and_a_removal_deletes_nothing",
    "orchestrator.chart_allowed_networks": "integration/orchestrator/test_charts.py::"
    "test_a_chart_reaches_no_denied_address_and_no_file",
    "orchestrator.chart_use_proxy": "unit/orchestrator/test_chart_repositories.py::"
    "test_the_proxy_is_used_only_on_request",
    "orchestrator.secret_key_file": "integration/orchestrator/test_identity.py::"
    "test_servers_with_the_same_secret_trust_the_same_clients",
    "jobs.enabled": "integration/jobs/test_settings.py::test_disabled_jobs_cost_nothing",
    "jobs.executor_ttl": "integration/jobs/test_lost_executors.py::"
    "test_a_job_without_its_server_follows_its_policy",
    "jobs.file_history": "unit/jobs/artifacts/test_retention.py::"
    "test_files_expire_unless_an_unfinished_run_needs_them",
    "jobs.file_max_bytes": "integration/jobs/test_files.py::"
    "test_files_above_the_limit_are_rejected",
    "jobs.history": f"{JOB_LOGS}::test_logs_are_removed_after_the_history_of_the_settings",
    "jobs.log_location": f"{JOB_LOGS}::test_logs_are_in_the_location_of_the_settings",
    "jobs.log_max_bytes": f"{JOB_LOGS}::test_the_settings_limit_each_log",
    "jobs.insecure": "unit/jobs/api/test_local_access.py::"
    "test_insecure_accepts_jobs_with_the_token_on_all_interfaces",
    "jobs.proctor_api": "integration/jobs/test_proctor_api.py::test_a_job_is_published_and_run",
    "jobs.secret_key_file": "integration/jobs/test_definitions.py::"
    "test_the_key_file_of_the_settings_encrypts_secrets",
    **{
        f"notifications.{name}": NOTIFICATIONS
        for name in (
            "allowed_networks",
            "signing_secret",
            "mail_server",
            "mail_username",
            "mail_password",
            "mail_sender",
        )
    },
    "node.id": f"{SETTINGS}::test_the_server_and_the_member_have_their_names",
    "node.data_dir": f"{SERVER}::test_the_port_chosen_for_0_is_in_the_node_file_and_the_log",
    "node.listen_address": f"{SERVER}::test_the_port_chosen_for_0_is_in_the_node_file_and_the_log",
    "node.public_ip": "integration/containers/test_public_addresses.py::"
    "test_the_certificate_of_a_server_has_its_public_ip",
    "node.advertise_host": f"{SETTINGS}::test_the_server_and_the_member_have_their_names",
    "node.advertise_address": MAPPED_PORTS,
    "api.rest.advertise_address": MAPPED_PORTS,
    "api.grpc.advertise_address": MAPPED_PORTS,
    "replication.advertise_address": MAPPED_PORTS,
    "node.shutdown_timeout": f"{SERVER}::test_sigterm_drains_and_exits_0",
    "store.backend": f"{SHARED_STORE}::test_servers_share_the_store_and_agree_on_the_leader",
    "store.engine": f"{SERVER}::test_the_memory_engine_loses_its_data_and_the_log_does_not",
    "store.log_retention": KEPT_FILES,
    "store.log_retention_bytes": KEPT_FILES,
    "store.endpoints": f"{SHARED_STORE}::test_servers_share_the_store_and_agree_on_the_leader",
    "store.url": "integration/store_postgres/test_connections.py::"
    "test_an_unreachable_database_is_named_without_the_password",
    "store.ca_file": REMOTE_TLS,
    "store.cert_file": REMOTE_TLS,
    "store.key_file": REMOTE_TLS,
    "store.username": REMOTE_USER,
    "store.password": REMOTE_USER,
    "store.connect_timeout": f"{EXIT_CODES}::test_unreachable_endpoints_are_reported_in_time",
    "store.request_timeout": f"{OUTAGES}::test_calls_end_in_time_while_there_is_no_server",
    "store.leader_ttl": f"{SHARED_STORE}::test_when_the_leader_is_killed_the_other_leads",
    "etcd.snapshot_catchup_entries": CLUSTER_OPTIONS,
    "etcd.heartbeat_interval": CLUSTER_OPTIONS,
    "etcd.election_timeout": CLUSTER_OPTIONS,
    "cluster.own_address": CLUSTER_OPTIONS,
    "cluster.allow_short_secret": f"{DEFAULTS}::test_only_an_earlier_server_keeps_a_short_secret",
    "store.default_sslmode": f"{DEFAULTS}::test_an_earlier_server_keeps_its_connection_to_postgres",
    "access.token_ttl": "unit/access/test_token_lifetimes.py::"
    "test_only_tokens_of_users_expire_by_default",
    "cluster.secret": CLUSTER_OPTIONS,
    "cluster.previous_secret": CLUSTER_OPTIONS,
    "cluster.secret_file": "integration/daemon/test_cluster_secret.py::"
    "test_a_server_starts_only_with_the_secret_of_its_store",
    "cluster.lost_secret": "integration/daemon/test_cluster_secret.py::"
    "test_a_lost_secret_is_given_up_explicitly",
    "cluster.restore": CLUSTER_OPTIONS,
    "cluster.replace_after": CLUSTER_OPTIONS,
    "cluster.etcd_binary": CLUSTER_OPTIONS,
    "cluster.etcd_binaries": CLUSTER_OPTIONS,
    "etcd.name": f"{SETTINGS}::test_the_server_and_the_member_have_their_names",
    "etcd.data_dir": f"{SERVER}::test_the_released_example_starts_with_one_warning_for_idle_keys",
    "etcd.wal_dir": f"{EXIT_CODES}::test_two_directories_with_one_log_are_rejected_too",
    "etcd.snapshot_count": KEPT_FILES,
    "etcd.max_snapshots": KEPT_FILES,
    "etcd.max_wals": KEPT_FILES,
    "etcd.auto_compaction_retention": "integration/daemon/test_compaction.py::"
    "test_a_server_compacts_history_by_time_and_counts_it",
    "etcd.quota_backend_bytes": f"{SETTINGS}::"
    "test_at_the_quota_writes_are_rejected_and_deletes_make_room",
    "etcd.max_request_bytes": f"{SETTINGS}::"
    "test_a_request_of_an_etcd_client_above_the_limit_is_rejected",
    "etcd.max_txn_ops": f"{SETTINGS}::test_a_transaction_above_the_limit_of_operations_is_rejected",
    "etcd.max_connections": f"{SETTINGS}::test_connections_of_etcd_clients_have_a_limit",
    "etcd.auth_token": f"{ETCD_USERS}::test_json_web_tokens_have_the_claims_of_etcd",
    "etcd.auth_token_ttl": f"{ETCD_USERS}::test_an_unused_token_ends_after_the_set_time",
    "etcd.bcrypt_cost": f"{ETCD_USERS}::test_a_new_password_ends_the_tokens_of_a_user",
    "etcd.watch_progress_notify_interval": f"{SETTINGS}::"
    "test_idle_watches_get_progress_at_the_set_interval",
    "api.port_memory_bytes": "integration/hostile/test_port_budgets.py::"
    "test_unknown_clients_keep_to_their_share_while_a_user_is_served",
    "api.rest.enabled": "unit/config/test_unused.py::test_a_key_that_another_disables_is_reported",
    "api.rest.address": f"{SERVER}::test_the_port_chosen_for_0_is_in_the_node_file_and_the_log",
    "api.rest.cors_origins": "integration/rest/test_web_pages.py::"
    "test_pages_of_configured_origins_may_call",
    "api.rest.cors_headers": "integration/rest/test_web_pages.py::"
    "test_configured_headers_may_be_sent",
    "api.rest.allowed_hosts": "integration/rest/test_node.py::test_an_allowed_host_is_accepted",
    "api.rest.cluster_managers": "integration/web/test_etcd_clusters.py::"
    "test_a_cluster_is_shown_once_with_its_members_also_after_a_failure",
    "api.rest.max_body_bytes": LIMITS_OF_REST,
    "api.rest.max_connections": LIMITS_OF_REST,
    **dict.fromkeys(
        (f"jobs.vault.{name}" for name in ("address", "ca_file", "token_file", "global_paths")),
        f"{VAULT}::test_a_run_gets_the_current_values_or_fails_with_the_cause",
    ),
    **dict.fromkeys(
        ("jobs.vault.role_id", "jobs.vault.secret_id_file"),
        f"{VAULT}::test_an_approle_logs_in_again_and_tls_is_verified",
    ),
    "jobs.vault.namespace": "unit/jobs/definitions/test_vault.py::test_a_redirect_is_not_followed",
    "jobs.vault.namespace_paths": "integration/jobs/test_secret_sources.py::"
    "test_a_reference_cannot_leave_the_namespace",
    "jobs.oidc_issuer": "integration/programs/test_vault_login.py::"
    "test_vault_admits_only_its_job_with_its_audience",
    "jobs.git.allowed_networks": f"{GIT_HOSTS}::"
    "test_special_addresses_and_redirects_are_not_reached",
    "jobs.git.use_proxy": f"{GIT_HOSTS}::test_the_proxy_is_used_only_on_request",
    "jobs.git.timeout": f"{GIT_HOSTS}::test_a_missing_git_and_a_silent_host_are_problems",
    "alerts.delay": "integration/alerts/test_one_server.py::"
    "test_a_failing_snapshot_causes_one_mail_and_one_when_resolved",
    "notifications.use_proxy": "unit/jobs/notifications/test_settings.py::"
    "test_webhooks_use_the_proxy_only_on_request",
    "api.rest.idle_timeout": f"{SETTINGS}::test_an_idle_connection_to_rest_is_closed",
    "api.rest.timeout": LIMITS_OF_REST,
    "api.grpc.enabled": f"{SETTINGS}::test_a_disabled_api_is_not_served",
    "api.grpc.address": f"{SERVER}::test_the_port_chosen_for_0_is_in_the_node_file_and_the_log",
    "api.grpc.max_message_bytes": f"{SETTINGS}::test_a_grpc_message_above_the_limit_is_rejected",
    "replication.peer_timeout": PEER_ATTEMPTS,
    "replication.retry_interval": PEER_ATTEMPTS,
    "replication.max_retries": PEER_ATTEMPTS,
    "replication.enabled": "unit/config/test_replication.py::test_a_disabled_role_is_reported",
    "snapshot.enabled": f"{SNAPSHOTS}::test_a_disabled_schedule_creates_no_snapshots",
    "snapshot.interval": f"{SNAPSHOTS}::test_the_schedule_keeps_the_configured_number",
    "snapshot.retention_count": f"{SNAPSHOTS}::test_the_schedule_keeps_the_configured_number",
    "snapshot.retention_periods": "unit/snapshots/test_retention.py::"
    "test_a_chosen_count_is_all_that_stays_unless_periods_are_chosen_too",
    "snapshot.encryption.mode": "unit/snapshots/test_opening.py::"
    "test_when_the_cluster_secret_encrypts",
    "snapshot.backup_bytes_max": "integration/backups/test_servers.py::"
    "test_a_namespace_cannot_exceed_its_quota",
    "snapshot.compression": f"{SNAPSHOTS}::test_location_and_compression_follow_the_settings",
    "snapshot.metadata_credentials": "unit/snapshots/test_opening.py::"
    "test_the_setting_allows_the_metadata_service",
    "snapshot.location": f"{SNAPSHOTS}::test_location_and_compression_follow_the_settings",
    "logging.level": f"{SETTINGS}::test_the_log_has_the_set_level_and_format",
    "logging.format": f"{SETTINGS}::test_the_log_has_the_set_level_and_format",
    "logging.output": LOG_FILE,
    "logging.max_size": LOG_FILE,
    "logging.max_backups": OLD_LOG_FILES,
    "logging.max_age": OLD_LOG_FILES,
}

# Sections with many keys, and their tests: one of them mentions the key.
SECTION_TESTS = {
    "node.peer_addresses": ("unit/config/test_replication.py", "support/replication/replicas.py"),
    "jobs.git.fetch_max_bytes": ("integration/jobs/test_sources.py",),
    "replication.": (
        "unit/config/test_replication.py",
        "integration/replication",
        "support/replication/replicas.py",
    ),
    "security.": ("unit/config/test_listener_tls.py", "integration/tls"),
    "snapshot.": (
        "unit/snapshots",
        "integration/snapshots",
        "unit/config/test_unused.py",
    ),
}


def mention_of(key: Key) -> re.Pattern[str]:
    """Return a pattern for the ways in which a test mentions a key."""
    name = key.path.rpartition(".")[2]
    return re.compile(rf"{re.escape(key.path)}\b|{key.variable}\b|\b{name}")


def sources(files: tuple[str, ...]) -> str:
    """Return the text of test files, and of all test files in directories."""
    found = [TESTS / name for name in files]
    each = [file for path in found for file in ([path] if path.is_file() else path.rglob("*"))]
    return "".join(file.read_text() for file in each if file.suffix == ".py")


@pytest.mark.parametrize("key", keys().values(), ids=lambda key: key.path)
def test_the_effect_of_each_key_has_a_test(key: Key) -> None:
    if key.path in KEY_TESTS:
        file, _, test = KEY_TESTS[key.path].partition("::")
        text = sources((file,))
        assert re.search(rf"def {test}\(", text), f"{file} has no test {test}"
    else:
        files = [part for prefix, part in SECTION_TESTS.items() if key.path.startswith(prefix)]
        assert files, f"{key.path} has no row here: name the test of its effect"
        text = sources(files[0])
    assert mention_of(key).search(text), f"no test there mentions {key.path}"


def test_the_table_has_only_existing_keys() -> None:
    assert KEY_TESTS.keys() <= keys().keys()
