"""A server with `security.issue_certificates` and `access.required`, and the way in for users."""

from __future__ import annotations

import json
import shlex
import ssl
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.access.secured import laptop, printed_login, secure, succeed
from tests.support.cli import InnerCli
from tools.servers import NodeProcess

from decube.cli.kv.target import EtcdTarget
from decube.cli.options import Server
from decube.client.rest import RestClient
from decube.client.tls import ClientTls
from decube.config.load import ConfigError, load
from decube.kit.errors import Unauthenticated

if TYPE_CHECKING:
    from collections.abc import Iterator

CONFIG_MAP = "{apiVersion: v1, kind: ConfigMap, metadata: {name: greeting}}"


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    with NodeProcess(tmp_path_factory.mktemp("secured")) as process:
        secure(process)
        process.ensure_started()
        yield process


def owner_of(server: NodeProcess) -> InnerCli:
    home, data = str(server.directory / "home"), server.environment["DECUBE_NODE_DATA_DIR"]
    environment = {"DECUBE_NODE_DATA_DIR": data, "XDG_CONFIG_HOME": home, "KUBECONFIG": ""}
    return InnerCli(environment, reason="it is about what the owner can do without options")


def ca_of(server: NodeProcess) -> Path:
    return server.directory / "data/kubernetes/ca.crt"


def test_anonymous_clients_are_rejected_on_every_port(server: NodeProcess, tmp_path: Path) -> None:
    """`access.required` and `security.issue_certificates` need no other step."""
    with pytest.raises(Unauthenticated):
        RestClient(server.rest_address, 10, ClientTls(cacert=ca_of(server))).call(
            "GET", "/api/v1/pods"
        )
    for port in server.ports.values():
        assert ssl.get_server_certificate(("127.0.0.1", port), ca_certs=str(ca_of(server)))
    options = ("--endpoints", f"https://{server.etcd_address}", "--cacert", str(ca_of(server)))
    result = laptop(tmp_path)("kv", "put", "key", "value", *options, "--timeout", "2s")
    assert "does not accept this client" in result.stderr


def test_the_etcd_port_rejects_certificates_of_the_kubernetes_ca(
    server: NodeProcess, tmp_path: Path
) -> None:
    """It accepted them, so every node could read and write the keys of other programs."""
    ca = ca_of(server)
    options = ("--endpoints", f"https://{server.etcd_address}", "--cacert", str(ca))
    pair = ("--cert", str(ca.with_name("server.crt")), "--key", str(ca.with_name("server.key")))
    result = laptop(tmp_path)("kv", "put", "key", "value", *options, *pair, "--timeout", "2s")
    assert "does not accept" in result.stderr


def test_the_owner_needs_no_options(server: NodeProcess) -> None:
    owner = owner_of(server)
    for command in (
        "status",
        "health",
        "get namespaces",
        "jobs list",
        "snapshots create",
        "kv put greeting hello",
        "kv get /decube/access/control",
        "cluster-secret show",
        "nodes token create",
        "executor register",
    ):
        succeed(owner, *command.split())
    succeed(owner, "apply", "-f", "-", typed=CONFIG_MAP)
    assert f"https://{server.rest_address}/#/sign-in" in succeed(owner, "login", "--web")
    assert succeed(owner, "kubeconfig", "-o", "name").strip() == str(
        ca_of(server).with_name("kubeconfig")
    )


def test_access_control_cannot_be_turned_off(server: NodeProcess) -> None:
    owner = owner_of(server)
    assert "access.required" in owner("access", "off", "--yes").stderr
    assert succeed(owner, "access", "status", "-o", "name") == "on\n"


def test_a_token_on_the_servers_machine_is_not_the_owner(server: NodeProcess) -> None:
    owner = owner_of(server)
    owner.environment["DECUBE_TOKEN"] = succeed(owner, "access", "tokens", "create", "eve").strip()
    assert succeed(owner, "whoami", "-o", "name") == "user/eve\n"


def test_the_printed_command_logs_a_colleague_in(server: NodeProcess, tmp_path: Path) -> None:
    owner, ada = owner_of(server), laptop(tmp_path)
    succeed(ada, *printed_login(owner, "ada"))
    succeed(owner, "access", "grant", "view", "--user", "ada")
    assert succeed(ada, "whoami", "-o", "name") == "user/ada\n"
    assert succeed(ada, "whoami", "-o", "name", "--address", server.rest_address) == "user/ada\n"
    succeed(ada, "get", "pods")
    assert "a login does not apply to the etcd port" in ada("kv", "put", "a", "1").stderr
    for read in (("a",), ("--prefix", "--keys-only", "/")):
        denied = ada("kv", "get", *read)
        assert (denied.returncode, denied.stdout) == (11, ""), denied.stderr
    kubeconfig = json.loads(Path(succeed(ada, "kubeconfig", "-o", "name").strip()).read_text())
    assert list(kubeconfig["users"][0]["user"]) == ["token"]
    assert "logged out" in succeed(ada, "logout")
    assert server.rest_address not in (tmp_path / "decube/tokens.json").read_text()
    assert not list((tmp_path / "decube/authorities").iterdir())


def test_a_login_reads_the_ingress_ca(server: NodeProcess, tmp_path: Path) -> None:
    """The Ingress CA and ACME's path were only on the Kubernetes port, so a login got 404."""
    cai = laptop(tmp_path)
    succeed(cai, *printed_login(owner_of(server), "cai"))
    assert succeed(cai, "https", "ca") == succeed(owner_of(server), "https", "ca")


def test_a_login_learns_another_server_of_its_cluster(server: NodeProcess, tmp_path: Path) -> None:
    """A login from before the cluster grew was useless once its only server was gone."""
    bea, file = laptop(tmp_path), tmp_path / "decube/logins.json"
    succeed(bea, *printed_login(owner_of(server), "bea"))
    name = json.loads(file.read_text())["current"]
    file.write_text(json.dumps({"current": name, "servers": {name: ["https://127.0.0.1:1"]}}))
    assert "`decube login --address URL` adds one" in bea("whoami").stderr
    succeed(bea, "login", "--address", name.replace("127.0.0.1", "localhost"))
    assert succeed(bea, "whoami", "-o", "name") == "user/bea\n"


@pytest.mark.parametrize(
    ("fingerprint", "error"), [("0" * 64, "does not have the CA"), ("abc", "64 hexadecimal")]
)
def test_a_wrong_fingerprint_saves_nothing(
    server: NodeProcess, tmp_path: Path, fingerprint: str, error: str
) -> None:
    options = ("--address", server.rest_address, "--token", "unused", "--ca-fingerprint")
    assert error in laptop(tmp_path)("login", *options, fingerprint).stderr
    assert not list(tmp_path.iterdir())


def test_an_executor_with_a_token_finds_the_server_of_its_machine(server: NodeProcess) -> None:
    """It called the default address without TLS. On the socket, its token would not count."""
    owner = owner_of(server)
    token = succeed(owner, "access", "tokens", "create", "--executor", "local", "-o", "json")
    register = ("executor", "register", "--token", json.loads(token)["token"])
    succeed(owner, *register, "--name", "local")
    assert owner(*register, "--name", "other").returncode == 11


def test_the_printed_command_registers_an_executor(server: NodeProcess, tmp_path: Path) -> None:
    created = owner_of(server)("access", "tokens", "create", "--executor", "build-1")
    assert "other machines cannot use" in created.stderr
    options = shlex.split(created.stdout)[3:]
    succeed(laptop(tmp_path).in_own_process(), "executor", "register", *options)


@pytest.mark.parametrize(
    ("settings", "error"),
    [
        ("access.required=true", "the etcd port would accept anonymous clients"),
        ("security.issue_certificates=true", "set orchestrator.enabled"),
        (
            "security.issue_certificates=true security.ca_file=ca.pem",
            "ca_file: it cannot be combined",
        ),
        ("security.issue_certificates=true replication.role=primary", "with replication"),
        ("access.required=true access.insecure_open_routes=true", "cannot be combined"),
    ],
)
def test_settings_that_cannot_work_together_are_rejected(settings: str, error: str) -> None:
    pairs = (setting.partition("=") for setting in settings.split())
    with pytest.raises(ConfigError, match=error):
        load(flags=[(key, value, "--set") for key, _, value in pairs])


def test_a_given_ca_keeps_the_address_of_the_local_server(
    server: NodeProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With `--cacert`, commands called the default address instead."""
    monkeypatch.setenv("DECUBE_NODE_DATA_DIR", str(server.directory / "data"))
    assert server.rest_address in Server(cacert=ca_of(server)).client().address
    owner, ca = owner_of(server), ("--cacert", str(ca_of(server)))
    succeed(owner, "kv", "put", "key", "value", *ca)
    token = server.directory / "token"
    token.write_text(succeed(owner, "access", "tokens", "create", "carol"))
    assert "carol" in succeed(owner, "whoami", "--token-file", str(token), *ca)
    assert EtcdTarget(cacert=ca_of(server), token_file=token).with_owner_certificate().cert is None
