"""Precedence, conversion and validation of the configuration."""

from __future__ import annotations

import dataclasses
import json
import os
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from decube.cli.server.start import StartupOptions
from decube.config import describe
from decube.config.keys import Key, keys, setting_value
from decube.config.listeners import LISTENERS
from decube.config.load import DEFAULT, ConfigError, load
from decube.kit.durations import Duration, parse_duration
from decube.kit.errors import Invalid
from decube.kit.net.addresses import Address

if TYPE_CHECKING:
    from collections.abc import Callable

ROOT = Path(__file__).parents[3]
# The example of earlier versions, which many installations use.
RELEASED = Path(__file__).parent / "data" / "released.yaml"

# A valid value other than the default, as in the environment.
CHOSEN = {
    "snapshot.retention_periods": "daily=3,monthly=12",
    "snapshot.encryption.mode": "never",
    "orchestrator.default_backups": "never",
    "store.default_sslmode": "prefer",
    "cluster.allow_short_secret": "true",
    "orchestrator.pod_network": "10.42.0.0/16",
    "orchestrator.service_network": "10.43.0.0/16",
    "orchestrator.cluster_domain": "shop.internal",
    "orchestrator.pod_tunnel": "wireguard",
    "access.required": "true",
    "security.issue_certificates": "true",
    "orchestrator.enabled": "true",
    "orchestrator.agent_enabled": "true",
    "access.insecure_open_routes": "true",
    "access.audit.level": "request",
    "node.advertise_host": "decube.example",
    "node.public_ip": "203.0.113.7,2001:db8::7",
    "node.advertise_address": "127.0.0.1:12379",
    "api.rest.advertise_address": "127.0.0.1:18080",
    "api.grpc.advertise_address": "127.0.0.1:19090",
    "replication.advertise_address": "127.0.0.1:12380",
    "api.rest.enabled": "false",
    "api.grpc.enabled": "false",
    "jobs.enabled": "false",
    "jobs.insecure": "true",
    "etcd.auth_token": "jwt,sign-method=RS256,priv-key=/key",
    "jobs.proctor_api": "true",
    "notifications.use_proxy": "true",
    "notifications.mail_server": "smtps://mail.example:465",
    "jobs.git.use_proxy": "true",
    "jobs.oidc_issuer": "https://decube.example/oidc",
    "jobs.vault.address": "https://vault.example:8200",
    "orchestrator.virtual_address": "10.0.0.9",
    "store.backend": "etcd",
    "store.engine": "memory",
    "orchestrator.chart_use_proxy": "true",
    "cluster.own_address": "127.0.0.1:2380",
    "cluster.restore": "auto",
    "logging.level": "debug",
    "logging.format": "console",
    "replication.enabled": "false",
    "replication.role": "primary",
    "snapshot.enabled": "false",
    "snapshot.compression": "false",
    "snapshot.metadata_credentials": "true",
    "security.tls_enabled": "true",
    "security.client_auth": "none",
    **{f"security.listeners.{name}.client_auth": "none" for name in LISTENERS},
}
# Lists with rules for their items.
CHOSEN_LISTS = {
    "orchestrator.reserved_addresses": ("5432, 10.0.0.0/24", ("5432", "10.0.0.0/24")),
    "orchestrator.load_balancer_pool": ("10.0.0.9, 10.0.1.0/28", ("10.0.0.9", "10.0.1.0/28")),
    "orchestrator.ssh_ports": ("22,2222", ("22", "2222")),
    "orchestrator.certificate_names": ("A.example,*.b", ("a.example", "*.b")),
    "cluster.lost_secret": ("5f0c1d2e,keyring", ("5f0c1d2e", "keyring")),
    "node.peer_addresses": ("a:1, b:2", (Address("a", 1), Address("b", 2))),
    "api.rest.cors_origins": (
        "https://a.example,http://b:8080",
        ("https://a.example", "http://b:8080"),
    ),
    "orchestrator.chart_allowed_networks": ("10.0.0.0/8", ("10.0.0.0/8",)),
    "api.rest.cors_headers": ("If-Match, X-My", ("If-Match", "X-My")),
    "api.rest.allowed_hosts": ("a.example,b", ("a.example", "b")),
    "jobs.vault.namespace_paths": ("kv/{namespace}/", ("kv/{namespace}",)),
    "jobs.git.allowed_networks": ("10.0.0.0/8", ("10.0.0.0/8",)),
    "jobs.vault.global_paths": ("kv/a, kv/b", ("kv/a", "kv/b")),
    "notifications.allowed_networks": (
        "127.0.0.0/8, ::1",
        ("127.0.0.0/8", "::1/128"),
    ),
}
# Keys that another key requires.
REQUIRED_KEYS = {
    "orchestrator.virtual_address": {"DECUBE_ORCHESTRATOR_ADDRESS": ":6443"},
    "access.required": {"DECUBE_STORE_BACKEND": "etcd", "DECUBE_STORE_ENDPOINTS": "a:1"},
    "security.issue_certificates": {"DECUBE_ORCHESTRATOR_ENABLED": "true"},
    "replication.role": {"DECUBE_REPLICATION_TOKEN": "a token"},
    "store.backend": {"DECUBE_STORE_ENDPOINTS": "127.0.0.1:2379"},
    "store.cert_file": {"DECUBE_STORE_KEY_FILE": "key.pem"},
    "store.key_file": {"DECUBE_STORE_CERT_FILE": "cert.pem"},
    "store.username": {"DECUBE_STORE_PASSWORD": "secret"},
    "store.password": {"DECUBE_STORE_USERNAME": "root"},
    "security.tls_enabled": {
        "DECUBE_SECURITY_CERT_FILE": "cert.pem",
        "DECUBE_SECURITY_KEY_FILE": "key.pem",
    },
}


@pytest.mark.parametrize("name", ["node-1", "a.b_c", "node 1", "Knoten-ä", "x" * 253])
def test_a_name_may_contain_all_printable_characters(name: str) -> None:
    assert load(environment={"DECUBE_NODE_ID": name}).settings.node.id == name


@pytest.mark.parametrize("name", ["a\nb", "a\x00", "\x1b[31m", "a\u2028b", "x" * 254])
def test_a_name_that_is_unprintable_or_too_long_is_rejected(name: str) -> None:
    with pytest.raises(ConfigError) as rejected:
        load(environment={"DECUBE_NODE_ID": name})
    (problem,) = rejected.value.problems
    assert problem == (
        "node.id: is not a valid name: use up to 253 printable characters, like node-1 "
        "(DECUBE_NODE_ID)"
    )


@pytest.mark.parametrize("path", ["node.id", "node.data_dir", "etcd.name", "api.rest.cors_origins"])
def test_text_that_is_not_utf_8_is_rejected_by_key(path: str) -> None:
    text = os.fsdecode(b"http://a\xff")
    with pytest.raises(ConfigError) as rejected:
        load(flags=[(path, text, "--set")])
    assert rejected.value.problems == [f"{path}: is not valid UTF-8 (--set)"]


@pytest.fixture
def write(tmp_path: Path) -> Callable[[str], Path]:
    def make(text: str) -> Path:
        path = tmp_path / "config.yaml"
        path.write_text(text)
        return path

    return make


def another_value(key: Key) -> tuple[str, object]:
    """Return a text for the environment, and its value after conversion."""
    if key.path in CHOSEN:
        text = CHOSEN[key.path]
        return text, {"true": True, "false": False}.get(text, text)
    if key.is_list and isinstance(key.default, tuple):
        return CHOSEN_LISTS.get(key.path, ("a:1,b:2", ("a:1", "b:2")))
    by_type: dict[type, tuple[str, object]] = {
        Duration: ("1h30m", parse_duration("90m")),
        Address: ("[::1]:7", Address("::1", 7)),
        int: ("7", 7),
        str: ("some text", "some text"),
    }
    return by_type[type(key.default)]


@pytest.mark.parametrize(
    "key",
    keys().values(),
    ids=lambda k: k.path,
)
def test_every_key_can_be_set_by_its_variable(key: Key) -> None:
    text, value = another_value(key)
    loaded = load(environment={key.variable: text, **REQUIRED_KEYS.get(key.path, {})})
    assert setting_value(loaded.settings, key.path) == value
    assert value != key.default
    assert loaded.origins[key.path] == key.variable


def test_flags_override_the_environment_which_overrides_the_file(
    write: Callable[[str], Path],
) -> None:
    file = write("node: {id: file}\netcd: {name: file, max_txn_ops: 1}\nstore: {engine: memory}")
    loaded = load(
        file=file,
        environment={"DECUBE_NODE_ID": "environment", "DECUBE_ETCD_NAME": "environment"},
        flags=[("node.id", "flag", "--set")],
    )
    assert loaded.settings.node.id == "flag"
    assert loaded.settings.etcd.name == "environment"
    assert loaded.settings.etcd.max_txn_ops == 1
    assert loaded.origins["node.id"] == "--set"
    assert loaded.origins["etcd.name"] == "DECUBE_ETCD_NAME"
    assert loaded.origins["store.engine"] == f"{file}:3"
    assert loaded.origins["store.backend"] == DEFAULT


@pytest.mark.parametrize(
    ("environment", "engine"),
    [
        ({}, "log"),
        ({"DECUBE_ORCHESTRATOR_ENABLED": "false"}, "log"),
        ({"DECUBE_ORCHESTRATOR_ENABLED": "true"}, "disk"),
        ({"DECUBE_ORCHESTRATOR_ENABLED": "true", "DECUBE_STORE_ENGINE": "log"}, "log"),
    ],
)
def test_the_default_engine_depends_on_the_orchestrator(
    environment: dict[str, str], engine: str
) -> None:
    assert load(environment=environment).settings.store.engine == engine


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("nod: {id: a}", r"nod: no such setting \(.*config.yaml:1\); did you mean node\?"),
        ("node:\n  idd: a", r"node.idd: no such setting \(.*:2\); did you mean node.id\?"),
        ("rest:\n  address: a", r"rest: no such setting .*did you mean api.rest\?"),
        ("node: 5", r"node: expected keys with values \(.*:1\)"),
        ("[1]", "the file: expected keys with values"),
        ("node: {id: [a, b]}", r"node.id: accepts one value, not a list \(.*:1\)"),
        ("node: {id: {a: b}}", r"node.id: expected a text or a number \(.*:1\)"),
        ("node: {id: !ENV a}", r"node.id: the YAML tag !ENV is not supported \(.*:1\)"),
        ("node:\n  id: a\n  id: b", r"node.id: given twice \(.*:3\)"),
        ("node: {listen_address: 2379}", '"2379" is only a port: write 127.0.0.1:2379'),
        ("node: {listen_address: 'a'}", 'node.listen_address: "a" has no port'),
        ("node: {peer_addresses: ['a:1', 'b']}", '"b" has no port'),
        ("replication: {peer_timeout: 5}", 'peer_timeout: "5" lacks a unit: write 5s'),
        ("replication: {peer_timeout: true}", '"true" is not a duration: write it like 1h30m'),
        ("replication: {enabled: perhaps}", '"perhaps" is neither true nor false'),
        (
            "store: {backend: etdc}",
            r'"etdc" is not one of embedded, auto, cluster, etcd, postgres, tikv; did you mean etc',
        ),
        ("store: {backend: etcd}", "store.endpoints: the backend etcd needs at least one"),
        ("store: {backend: postgres}", "store.url: the backend postgres needs one like"),
        ("store: {backend: postgres, url: 'postgres://a', ca_file: a}", "add sslmode=verify-full"),
        ('store: {backend: postgres, url: "postgres://a/b\\r"}', "remove the invisible character"),
        (
            'store: {backend: postgres, url: "\\uFEFFpostgres://a"}',
            "remove the invisible character",
        ),
        ("store: {backend: postgres, url: 'postgres://a/b '}", "remove the invisible character"),
        ("store: {backend: postgres, url: 'postgres://a', password: a}", "password into store.url"),
        ("store: {backend: tikv}", "store.endpoints: the backend tikv needs at least one"),
        ("store: {backend: tikv, endpoints: ['https://a:1']}", "needs a certificate, a key and a"),
        (
            (
                "{store: {backend: tikv, endpoints: ['a:1']}, "
                "security: {tls_enabled: true, cert_file: a, key_file: b}}"
            ),
            "servers are clients of each other's etcd port",
        ),
        ("{store: {backend: tikv, endpoints: ['a:1']}, replication: {role: primary}}", "embedded"),
        ("store: {endpoints: ['ftp://a:1']}", "unknown scheme: use http:// or https://"),
        ("store: {endpoints: [a]}", '"a" has no port'),
        ("store: {cert_file: a}", "store.cert_file and store.key_file go together"),
        ("store: {log_retention: -1s}", "store.log_retention: must not be negative"),
        ("node: {shutdown_timeout: 0}", "node.shutdown_timeout: must be longer than 0"),
        ("etcd: {max_txn_ops: 0}", "etcd.max_txn_ops: expected int >= 1"),
        ("security: {tls_enabled: true}", "security.tls_enabled: there is no certificate"),
        ("jobs: {executor_ttl: 4s}", "jobs.executor_ttl: must be at least 5s"),
        ("orchestrator: {node_timeout: 9s}", "orchestrator.node_timeout: must be at least 15s"),
        ("security: {handshake_timeout: 0}", "security.handshake_timeout: must be longer than 0"),
    ],
)
def test_an_error_contains_the_key_the_line_and_the_reason(
    write: Callable[[str], Path], text: str, complaint: str
) -> None:
    with pytest.raises(ConfigError, match=complaint):
        load(file=write(text))


@pytest.mark.parametrize(
    ("variable", "value", "complaint"),
    [
        ("DECUBE_API_REST_ADRESS", "a:1", "did you mean DECUBE_API_REST_ADDRESS"),
        ("DECUBE_NONSENSE", "", "DECUBE_NONSENSE: no such setting; `decube config default` lists"),
        ("DECUBE_API_REST_ENABLED", "perhaps", '"perhaps" is neither true nor false'),
        ("DECUBE_ETCD_MAX_TXN_OPS", "many", '"many" is not a whole number'),
        (
            "DECUBE_SECURITY_TLS_ENABLED",
            "1",
            r"there is no certificate.*DECUBE_SECURITY_TLS_ENABLED",
        ),
    ],
)
def test_a_bad_variable_is_rejected_by_name(variable: str, value: str, complaint: str) -> None:
    with pytest.raises(ConfigError, match=complaint):
        load(environment={variable: value})


def test_all_problems_are_reported_at_once(write: Callable[[str], Path]) -> None:
    with pytest.raises(ConfigError) as caught:
        load(file=write("nod: 1\netcd: {max_txn_ops: 0}"), environment={"DECUBE_X": "1"})
    assert len(caught.value.problems) == 3


def test_variables_of_clients_and_kubernetes_are_ignored() -> None:
    load(
        environment={
            "DECUBE_ADDRESS": "http://127.0.0.1:8080",
            "DECUBE_BUILDER": "podman",
            "DECUBE_COMMIT": "0a1b2c3",
            "DECUBE_SCRIPTS": "/scripts",
            "DECUBE_ENDPOINTS": "127.0.0.1:2379",
            "DECUBE_SERVICE_HOST": "10.0.0.1",
            "DECUBE_SERVICE_PORT_REST": "8080",
            "DECUBE_PORT": "tcp://10.0.0.1:8080",
            "DECUBE_PORT_8080_TCP_ADDR": "10.0.0.1",
            "PATH": "/bin",
        }
    )


def test_the_example_of_earlier_versions_loads_and_reports_keys_without_effect() -> None:
    loaded = load(file=RELEASED)
    assert loaded.settings.node.listen_address == Address("0.0.0.0", 2379)  # noqa: S104 - its value
    assert loaded.settings.etcd.wal_dir == "/var/lib/decube/etcd/wal"
    assert loaded.settings.replication.peer_timeout == parse_duration("5s")
    idle = {key.path for key in loaded.ineffective_keys()}
    assert {"etcd.heartbeat_interval", "replication.enabled", "logging.max_size"} <= idle
    assert not any(path.startswith(("api.", "node.id")) for path in idle)


def test_a_data_directory_does_not_count_as_a_setting_of_the_embedded_store() -> None:
    """Each start with --data-dir on PostgreSQL warned about two keys that nobody had set."""
    environment = {"DECUBE_STORE_BACKEND": "postgres", "DECUBE_STORE_URL": "postgres://db"}
    loaded = StartupOptions(options=(("--data-dir", "/data"),)).load(environment)
    assert loaded.ineffective_keys() == []


@pytest.mark.parametrize(
    ("text", "retention"),
    [("24", "24h"), ("90m", "90m"), ("0", "0"), ('""', "0"), ('"1"', "1h"), ('"1h30m"', "1h30m")],
)
def test_a_retention_may_have_the_notation_of_etcd(
    write: Callable[[str], Path], text: str, retention: str
) -> None:
    loaded = load(file=write(f"etcd: {{auto_compaction_retention: {text}}}"))
    assert loaded.settings.etcd.auto_compaction_retention == parse_duration(retention)
    given = {"DECUBE_ETCD_AUTO_COMPACTION_RETENTION": text.strip('"')}
    loaded = load(environment=given)
    assert loaded.settings.etcd.auto_compaction_retention == parse_duration(retention)


def test_an_empty_file_and_empty_sections_mean_the_defaults(write: Callable[[str], Path]) -> None:
    assert load(file=write("")).settings == load().settings
    assert load(file=write("node:\napi:\n  rest:\n")).settings == load().settings


@pytest.mark.parametrize(
    ("content", "complaint"),
    [
        (b"a: [", r"not valid YAML: .*line"),
        (b"a: 1\nb: \xe4", "line 2 is not valid UTF-8"),
        (b"api:\n  rest: {cors_origins: [*]}", r"begins with \* needs quotes \(line 2,"),
        (b"node:\n\tid: a", r"use spaces \(line 2,"),
    ],
)
def test_an_unreadable_file_is_rejected_with_the_reason(
    tmp_path: Path, content: bytes, complaint: str
) -> None:
    path = tmp_path / "config.yaml"
    path.write_bytes(content)
    with pytest.raises(Invalid, match=complaint):
        load(file=path)
    with pytest.raises(Invalid, match=r"cannot read the configuration file .*No such file"):
        load(file=tmp_path / "absent.yaml")


def test_the_defaults_listen_on_this_machine_only() -> None:
    settings = load().settings
    listeners = (settings.node.listen_address, settings.api.rest.address, settings.api.grpc.address)
    assert all(address.is_loopback for address in listeners)


def test_web_pages_may_send_an_authorization_header_by_default() -> None:
    """The allowed headers were fixed, without this one, so a page could not pass credentials."""
    assert "Authorization" in load().settings.api.rest.cors_headers


def test_the_generated_default_file_equals_the_defaults(write: Callable[[str], Path]) -> None:
    loaded = load(file=write(describe.render_default_file()))
    assert loaded.settings == load().settings
    assert DEFAULT not in loaded.origins.values()


def test_the_reference_page_is_current() -> None:
    page = ROOT / "docs/reference/configuration.md"
    assert page.read_text() == describe.render_reference_page(), "run `python tools/gendocs.py`"


def test_an_empty_choice_is_shown_as_in_yaml() -> None:
    """Two backticks began a code span, which swallowed the other choices."""
    assert describe.type_name(dict(keys())["orchestrator.pod_tunnel"]).startswith('`""` \\| `auto`')


def test_secrets_are_masked_in_all_outputs(monkeypatch: pytest.MonkeyPatch) -> None:
    table = dict(keys())
    table["store.key_file"] = dataclasses.replace(table["store.key_file"], secret=True)
    monkeypatch.setattr(describe, "keys", lambda: table)
    loaded = load(environment={"DECUBE_STORE_KEY_FILE": "hunter2", "DECUBE_STORE_CERT_FILE": "c"})
    assert describe.values_with_origins(loaded)["store.key_file"] == (
        describe.MASK,
        "DECUBE_STORE_KEY_FILE",
    )
    assert "hunter2" not in json.dumps(describe.nested_values(loaded))
    assert describe.values_with_origins(load())["store.key_file"] == ("", DEFAULT), (
        "an empty value is masked"
    )


def test_a_password_in_an_endpoint_is_rejected_and_not_repeated() -> None:
    with pytest.raises(ConfigError) as caught:
        load(environment={"DECUBE_STORE_ENDPOINTS": "http://root:hunter2@127.0.0.1:2379"})
    assert "contains a user" in caught.value.message
    assert "hunter2" not in caught.value.message


def test_the_schema_describes_every_key() -> None:
    document = json.loads(json.dumps(describe.json_schema()))
    for path in keys():
        section = document
        for name in path.split("."):
            section = section["properties"][name]
        assert section["description"], path
        assert "default" in section, path
