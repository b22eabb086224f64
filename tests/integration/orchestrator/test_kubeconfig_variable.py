"""A shell's `KUBECONFIG` never sends a command to another cluster silently."""

from __future__ import annotations

import asyncio
import json
from contextlib import closing
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.cli import InnerCli
from tests.support.network.http_server import responding, send
from tests.support.network.loopback_only import LoopbackOnly
from tests.support.orchestrator.server import Orchestrator

from decube.cli import server_selection
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.client.rest import DEFAULT_ADDRESS
from decube.kit.errors import Denied

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

MAP = "{apiVersion: v1, kind: ConfigMap, metadata: {name: %s}}"


@pytest.fixture(scope="module")
def local(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    """Run a server on the default port, in a network of its own."""
    with closing(LoopbackOnly()) as network, network.entered():
        directory = tmp_path_factory.mktemp("local")
        server = Orchestrator(directory, DECUBE_API_REST_ADDRESS=DEFAULT_ADDRESS)
        server.rest_address = DEFAULT_ADDRESS
        server.ready_url = f"http://{DEFAULT_ADDRESS}/health"
        with server:
            server.ensure_started()
            yield server


@pytest.fixture(scope="module")
def other(local: Orchestrator, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    del local  # only its network is needed
    with Orchestrator(tmp_path_factory.mktemp("other")) as server:
        server.ensure_started()
        yield server


def shell(server: Orchestrator, kubeconfig: Path | str, **variables: str) -> InnerCli:
    home = str(server.directory / "home")
    own = {"XDG_CONFIG_HOME": home, "DECUBE_NODE_DATA_DIR": home, "KUBECONFIG": str(kubeconfig)}
    return InnerCli(
        own | variables, reason="the subject is which server a shell without a login uses"
    )


def has_map(server: Orchestrator, name: str) -> bool:
    return shell(server, "")("get", "cm", name, f"--kubeconfig={server.kubeconfig}").returncode == 0


def changed_kubeconfig(server: Orchestrator, file: Path, kind: str, fields: dict[str, Any]) -> Path:
    config = json.loads(server.kubeconfig.read_text())
    config[f"{kind}s"][0][kind].update(fields)
    file.write_text(json.dumps(config))
    return file


def test_the_address_variable_wins(local: Orchestrator, other: Orchestrator) -> None:
    """`apply` and `delete` changed the cluster of `KUBECONFIG`."""
    cli = shell(local, other.kubeconfig, DECUBE_ADDRESS=f"http://{local.rest_address}")
    applied = cli("apply", "-f", "-", typed=f"{MAP % 'a'}\n---\n{{name: a, command: [a]}}")
    assert applied.stdout == "configmap/a created\njob/a created\n"
    assert applied.stderr.count(f"not https://{other.kubernetes_address} of KUBECONFIG") == 1
    assert (has_map(local, "a"), has_map(other, "a")) == (True, False)
    assert f"--server {local.kubernetes_address} " in cli("nodes", "token", "create").stdout
    assert "kubectl uses KUBECONFIG instead" in cli("whoami").stderr
    completed = cli("__complete", "words", "delete", "cm", "a")
    assert (completed.stdout, completed.stderr) == ("a\n", "")
    assert cli("delete", "cm", "a").returncode == 0
    assert not has_map(local, "a")


def test_a_server_that_is_down_is_not_replaced(other: Orchestrator, tmp_path: Path) -> None:
    cli = shell(other, other.kubeconfig, DECUBE_ADDRESS=f"unix:{tmp_path}/rest.sock")
    assert cli("apply", "-f", "-", typed=MAP % "b").returncode != 0
    assert not has_map(other, "b")


def test_the_same_ca_at_another_address_is_another_cluster(
    local: Orchestrator, other: Orchestrator, tmp_path: Path
) -> None:
    """A copy that was restored from a snapshot has the CA of the original."""
    elsewhere = {"server": f"https://{other.kubernetes_address}"}
    file = changed_kubeconfig(local, tmp_path / "config", "cluster", elsewhere)
    done = shell(local, file, DECUBE_ADDRESS=f"http://{local.rest_address}")("get", "ns")
    assert (done.returncode, "of DECUBE_ADDRESS, not" in done.stderr) == (0, True)


@pytest.mark.parametrize("variables", [{}, {"DECUBE_ADDRESS": f"http://{DEFAULT_ADDRESS}"}])
def test_a_kubeconfig_of_the_server_gives_the_namespace(
    local: Orchestrator, tmp_path: Path, variables: dict[str, str]
) -> None:
    file = changed_kubeconfig(local, tmp_path / "config", "context", {"namespace": "kube-system"})
    done = shell(local, file, **variables)("apply", "-f-", "--dry-run", "-ojson", typed=MAP % "c")
    assert ('"kube-system"' in done.stdout, done.stderr) == (True, "")


def test_another_cluster_than_the_local_one_is_named(
    local: Orchestrator, other: Orchestrator
) -> None:
    done = shell(local, other.kubeconfig)("apply", "-f", "-", typed=MAP % "d")
    assert f"using https://{other.kubernetes_address} of KUBECONFIG, not the DeCube" in done.stderr
    assert (has_map(local, "d"), has_map(other, "d")) == (False, True)


def test_a_machine_without_a_server_uses_the_kubeconfig(
    other: Orchestrator, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On a machine that had joined a cluster, the search for the local server ended the command."""
    monkeypatch.setattr(server_selection, "_INSTALLATION_RECORD", tmp_path)
    for name in ("_INSTALLED_SETTINGS", "_SYSTEM_DATA"):
        monkeypatch.setattr(server_selection, name, tmp_path / "absent")
    assert "not one of its" in shell(other, "", DECUBE_NODE_DATA_DIR="")("get", "ns").stderr
    done = shell(other, other.kubeconfig, DECUBE_NODE_DATA_DIR="")("get", "ns")
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.parametrize("body", [b"{}", b"[]"])
def test_another_program_is_not_taken_for_the_server(other: Orchestrator, body: bytes) -> None:
    with responding(lambda request: send(request, body)) as address:
        done = shell(other, other.kubeconfig, DECUBE_ADDRESS=address)("get", "ns")
    assert "responded with the JSON of another API" in done.stderr


@pytest.mark.parametrize(("content", "code"), [(None, 0), ("", 0), ("contexts: []", 0), ("[", 2)])
def test_a_stale_kubeconfig_means_the_server(
    local: Orchestrator, tmp_path: Path, content: str | None, code: int
) -> None:
    if content is not None:
        (tmp_path / "config").write_text(content)
    done = shell(local, tmp_path / "config")("get", "ns")
    assert (done.returncode, "using the DeCube server" in done.stderr) == (code, code == 0)


def test_commands_and_agents_impersonate(local: Orchestrator, tmp_path: Path) -> None:
    """A kubeconfig with `as` was first ignored, and then rejected."""
    file = changed_kubeconfig(local, tmp_path / "config", "user", {"as": "eve"})
    assert 'User "eve" cannot list' in shell(local, file)("get", "secrets").stderr

    async def list_as_component() -> None:
        with closing(KubernetesClient(load_client_config(file))) as api:
            await api.call("GET", "/api/v1/secrets")

    with pytest.raises(Denied, match='User "eve"'):
        asyncio.run(list_as_component())
