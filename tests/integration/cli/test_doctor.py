"""`decube doctor` inspects a server that was started by hand, also while that one is down."""

from __future__ import annotations

import json
import socket
import subprocess
import tarfile
from contextlib import closing
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.cli import Cli, InnerCli
from tests.support.network.loopback_only import LoopbackOnly
from tests.support.network.shell import shell
from tests.support.node import NodeProcess
from tests.support.users import as_owner
from tests.support.waiting import wait_until

from decube.cli.doctor.discovery import NODE_FILE, _startup_of_server
from decube.client.kubernetes.kubeconfig import read_client_certificate
from decube.client.logins import Login, save_login

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

MAIL_PASSWORD, BUCKET_KEY = "planted-mail-password", "planted-bucket-key"
ON_THE_MACHINE = "these checks read the files and the firewall of the server's machine"


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    directory = tmp_path_factory.mktemp("doctor")
    (directory / "config.yaml").write_text(
        "orchestrator: {enabled: true, address: '127.0.0.1:0'}\n"
        f"logging: {{output: {directory / 'server.log'}}}\n"
        "notifications:\n  mail_server: smtp://127.0.0.1\n  mail_username: decube\n"
        f"  mail_password: {MAIL_PASSWORD}\n"
    )
    (directory / "config.yaml").chmod(0o600)
    with NodeProcess(directory, DECUBE_CONFIG=str(directory / "config.yaml")) as process:
        process.ensure_started()
        yield process


def doctor(server: NodeProcess, *arguments: str) -> tuple[int, dict[str, list[dict[str, Any]]]]:
    """Return the exit code, and the findings of each check."""
    files = ("--data-dir", server.directory / "data", "--config", server.directory / "config.yaml")
    cli = Cli({"AWS_SECRET_ACCESS_KEY": BUCKET_KEY}, reason=ON_THE_MACHINE)
    done = cli("doctor", *map(str, files), "-o", "json", *arguments)
    findings: dict[str, list[dict[str, Any]]] = {}
    for finding in json.loads(done.stdout)["findings"]:
        assert bool(finding["remedy"]) == (finding["severity"] in ("warning", "error")), finding
        assert "cannot check" not in finding["message"], finding
        findings.setdefault(finding["check"], []).append(finding)
    return done.returncode, findings


def owner(server: NodeProcess) -> InnerCli:
    return as_owner(server, reason="it prepares the files that `doctor` inspects")


def apply(server: NodeProcess, manifest: dict[str, Any]) -> None:
    text = json.dumps({"apiVersion": "v1", **manifest})
    owner(server).succeed("apply", "-f", "-", typed=text)


def test_a_healthy_server_has_only_warnings(server: NodeProcess) -> None:
    code, findings = doctor(server, "cluster", "secret", "backups", "certificates")
    warnings = {name for name, found in findings.items() if found[0]["severity"] != "ok"}
    assert (code, warnings) == (0, {"backups/location", "cluster/nodes"})
    assert "matches the store" in findings["secret/store"][0]["message"]
    assert doctor(server, "backups/location", "--strict")[0] == 7


def test_an_empty_argument_of_the_server_hides_no_other(tmp_path: Path) -> None:
    config = tmp_path / "config.yaml"
    command = ["sh", "-c", "echo; read line", "up", "--lost-secret", "", "--config", str(config)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        (tmp_path / NODE_FILE).write_text(json.dumps({"pid": process.pid}))
        assert _startup_of_server(tmp_path, None)[0].config == config


@pytest.mark.requires("nft")
def test_closed_ports_of_a_server_are_found_with_their_remedy(tmp_path: Path) -> None:
    config = tmp_path / "config.yaml"
    config.write_text("orchestrator: {enabled: true, address: ':7443'}\n")
    options = ("--data-dir", str(tmp_path), "--config", str(config), "-o", "json")

    def check() -> dict[str, str]:
        (finding,) = json.loads(
            Cli(reason=ON_THE_MACHINE)("doctor", "network/ports", *options).stdout
        )["findings"]
        return finding

    with closing(LoopbackOnly()) as network, network.entered():
        shell("nft 'table inet own { chain c { type filter hook input priority 0; reject; }; }'")
        finding = check()
        assert finding["message"].endswith("closes 7443/tcp (Kubernetes API)")
        shell(finding["remedy"].split("`")[1])
        assert check()["severity"] == "ok"


def test_the_servers_of_a_login_are_checked(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It found no problems while every other command failed."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        port = closed.getsockname()[1]
        save_login(Login(url := f"https://127.0.0.1:{port}", (url,)), "")
        environment = {"XDG_CONFIG_HOME": str(tmp_path), "DECUBE_NODE_DATA_DIR": str(tmp_path)}
        cli = Cli(environment, reason="the server of this login is gone")
        done = cli("doctor", "network/servers")
    assert (done.returncode, f"on {port} (REST API)" in done.stdout) == (7, True), done.stdout


def test_the_bundle_has_no_secrets(server: NodeProcess, tmp_path: Path) -> None:
    data, cli = server.directory / "data", owner(server)
    key = read_client_certificate(data / "kubernetes/kubeconfig")[1].decode()
    token = cli("access", "tokens", "create", "alice", "-o", "json").stdout
    secrets = [
        MAIL_PASSWORD,
        BUCKET_KEY,
        (data / "cluster-secret.key").read_text().split()[-1],
        (data / "local-token").read_text().strip(),
        json.loads(token)["token"],
        json.loads(cli("nodes", "token", "create", "-o", "json").stdout)["token"],
    ]
    leak = " ".join([*secrets, "http://user:planted-url-password@proxy", key])
    with (server.directory / "server.log").open("a") as log:
        log.write(f"{leak}\nthe last line\n")
    apply(server, {"kind": "Secret", "metadata": {"name": "a"}, "stringData": {"a": "planted-1"}})
    apply(server, {"kind": "Node", "metadata": {"name": "n", "annotations": {"a": "planted-2"}}})
    event = {"type": "Warning", "message": leak[:900], "involvedObject": {"namespace": "default"}}
    apply(server, {"kind": "Event", "metadata": {"name": "leak"}, **event})
    assert cli("snapshots", "create", "-m", "note=planted-3").returncode == 0

    code, findings = doctor(server, "--file", str(tmp_path / "bundle.tar.gz"))

    assert (code, findings["cluster/nodes"][0]["severity"]) == (7, "error")
    with tarfile.open(tmp_path / "bundle.tar.gz") as archive:
        files = {
            member.name.partition("/")[2]: content.read().decode()
            for member in archive
            if (content := archive.extractfile(member))
        }
    assert not [name for name in files if name.endswith(".error")]
    assert "the last line" in files["logs/server.log"]
    assert "********" in files["events.json"]
    assert "mail_username" in files["configuration.json"]
    for secret in (*secrets, "planted", key.splitlines()[1], secrets[-1].split(".")[1]):
        assert not [name for name, text in files.items() if secret in text], secret


def test_a_wrong_and_readable_secret_is_found_with_and_without_the_server(
    server: NodeProcess,
) -> None:
    file = server.directory / "data/cluster-secret.key"
    assert owner(server)("snapshots", "create").returncode == 0
    file.chmod(0o644)
    file.write_text("another secret, which the store does not know\n")
    wait_until(lambda: doctor(server, "secret/store")[0] == 7, "the server has read the file")
    server.stop()
    code, findings = doctor(server)
    assert code == 7
    assert findings["secret/permissions"][0]["remedy"] == f"chmod o-rwx {file}"
    assert findings["cluster/server"][0]["message"] == "the server does not respond"
    assert "needs the secret" in findings["backups/snapshots"][-1]["message"]
    assert findings["certificates/expiry"][0]["severity"] == "ok"


def test_unknown_checks_and_directories_are_rejected(tmp_path: Path) -> None:
    done = Cli(reason=ON_THE_MACHINE)("doctor", "netwrk", "--data-dir", str(tmp_path))
    assert (done.returncode, "machine, network" in done.stderr) == (2, True)
    assert (
        Cli(reason=ON_THE_MACHINE)("doctor", "--data-dir", str(tmp_path / "none")).returncode == 3
    )


def test_a_snapshot_of_another_store_is_no_backup(tmp_path: Path) -> None:
    for name in ("first", "second"):
        config = tmp_path / name / "config.yaml"
        config.parent.mkdir()
        config.write_text(f"snapshot: {{enabled: false, location: {tmp_path}/shared}}\n")
        with NodeProcess(config.parent, DECUBE_CONFIG=str(config)) as server:
            server.ensure_started()
            (finding,) = doctor(server, "backups/snapshots")[1]["backups/snapshots"]
            assert finding["message"] == "there is no snapshot"
            assert owner(server)("snapshots", "create").returncode == 0
            assert doctor(server, "backups/snapshots", "--strict")[0] == 0


def test_a_stopped_server_has_only_its_own_complete_snapshots(tmp_path: Path) -> None:
    """The newest manifest counted, also of another store or without its chunks."""
    servers = []
    for name in ("first", "second"):
        config = tmp_path / name / "config.yaml"
        config.parent.mkdir()
        config.write_text(f"snapshot: {{enabled: false, location: {tmp_path}/shared}}\n")
        with NodeProcess(config.parent, DECUBE_CONFIG=str(config)) as server:
            server.ensure_started()
            created = owner(server)("snapshots", "create", "-o", "json")
            servers.append((server, json.loads(created.stdout)["id"]))
    for server, snapshot_id in servers:
        (finding,) = doctor(server, "backups/snapshots")[1]["backups/snapshots"]
        assert (finding["severity"], snapshot_id in finding["message"]) == ("ok", True)
        next(tmp_path.glob(f"shared/snapshots/{snapshot_id}/chunk*")).write_bytes(b"")
        damaged, none = doctor(server, "backups/snapshots")[1]["backups/snapshots"]
        assert "bytes short" in damaged["message"]
        assert none["message"] == "there is no undamaged snapshot"
    newest = max(tmp_path.glob("shared/snapshots/*/manifest*"))
    newest.write_text("{")
    (finding,) = doctor(server, "backups/snapshots")[1]["backups/snapshots"]
    assert (finding["severity"], newest.parent.name in finding["message"]) == ("error", True)
