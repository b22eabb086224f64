"""Dangerous settings cause warnings. The examples cause none."""

from __future__ import annotations

from pathlib import Path

import pytest

from decube.config.load import load
from decube.config.warnings import collect_config_warnings

ROOT = Path(__file__).parents[3]
RELEASED = Path(__file__).parent / "data" / "released.yaml"
TLS = {"security.tls_enabled": "true", "security.cert_file": "a", "security.key_file": "b"}


def warned(settings: dict[str, str]) -> list[str]:
    loaded = load(flags=[(key, value, "--set") for key, value in settings.items()])
    return [str(warning) for warning in collect_config_warnings(loaded)]


@pytest.mark.parametrize("example", ["config/config.yaml", "deploy/config/config.yaml"])
def test_the_examples_cause_no_warning(example: str) -> None:
    """The first example listened on all interfaces without TLS, and allowed all web pages."""
    loaded = load(file=ROOT / example)
    assert collect_config_warnings(loaded) == []
    assert loaded.settings.node.listen_address.is_loopback


def test_the_example_of_earlier_versions_causes_warnings() -> None:
    texts = "\n".join(map(str, collect_config_warnings(load(file=RELEASED))))
    assert "change everything without TLS or authentication" in texts
    assert "api.rest.address (0.0.0.0:8080)" in texts
    assert "every web page" in texts
    assert "these settings have no effect" in texts


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({}, ""),
        ({"node.advertise_host": "10.0.0.1"}, "on loopback: api.rest.address (127.0.0.1:8080)"),
        ({"node.advertise_host": "localhost"}, ""),
        (
            {
                "node.advertise_host": "a.example",
                "orchestrator.enabled": "true",
                "orchestrator.address": ":6443",
            },
            "",
        ),
        ({"api.rest.address": ":8080"}, "without TLS or authentication: api.rest.address"),
        ({"api.rest.address": ":8080", "api.rest.enabled": "false"}, "no effect"),
        ({"node.listen_address": ":2379", **TLS}, "without authentication: node.listen_address"),
        ({"node.listen_address": ":2379", "security.ca_file": "c", **TLS}, ""),
        ({"orchestrator.enabled": "true", "orchestrator.address": ":6443"}, ""),
        ({"api.rest.cors_origins": "*"}, "every web page"),
        (
            {"store.backend": "tikv", "store.endpoints": "10.0.0.1:2379"},
            "servers on other machines cannot reach this one",
        ),
        ({"store.backend": "postgres", "store.url": "postgres://a:b@[::1],127.0.0.1:1/c"}, ""),
        ({"store.backend": "tikv", "store.endpoints": "127.0.0.1:2379"}, ""),
        (
            {"replication.role": "primary", "replication.token": '"a"'},
            "quotation marks around it, which count as a part of it: replication.token",
        ),
        ({"replication.role": "primary", "replication.token": "a\n"}, "ends with white space"),
    ],
)
def test_each_dangerous_setting_causes_one_warning(settings: dict[str, str], expected: str) -> None:
    found = warned(settings)
    assert len(found) == bool(expected), found
    assert expected in "".join(found)


def test_an_orchestrator_on_an_open_etcd_warns() -> None:
    """Guarded mode cannot protect the port of a real etcd, and nothing said so."""
    orchestrator = {"orchestrator.enabled": "true", "store.backend": "etcd"}
    settings = {**orchestrator, "store.endpoints": "127.0.0.1:2379"}
    assert "can take over" in "".join(warned(settings))
    with_user = {**settings, "store.username": "decube", "store.password": "a"}
    assert "can take over" not in "".join(warned(with_user))


def test_a_server_with_access_control_warns_about_what_it_does_not_protect() -> None:
    open_ports = {"api.rest.address": ":8080", "node.listen_address": ":2379"}
    loaded = load(flags=[(key, value, "--set") for key, value in open_ports.items()])
    [off] = collect_config_warnings(loaded)
    assert "`decube access init`" in str(off)
    unchecked, unencrypted = map(str, collect_config_warnings(loaded, is_access_controlled=True))
    assert "node.listen_address" in unchecked
    assert "api.rest.address" not in unchecked
    assert "tokens" in unencrypted
    assert "api.rest.address" in unencrypted


def test_a_cluster_warns_about_a_missing_snapshot_directory(tmp_path: Path) -> None:
    """`config check` had no objection, and the cluster then waited for that directory."""
    location = {"snapshot.location": str(tmp_path / "backups")}
    cluster = {"store.backend": "cluster", "node.peer_addresses": "127.0.0.1:2380", **location}
    assert warned(location) == []  # The first snapshot creates it.
    assert warned({**cluster, "snapshot.location": "s3://backups"}) == []
    [warning] = warned(cluster)
    assert f"does not exist: {tmp_path / 'backups'}; " in warning
    (tmp_path / "backups").mkdir()
    assert warned(cluster) == []
