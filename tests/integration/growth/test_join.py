"""A join token admits its role, and takes over no machine that is alive."""

from __future__ import annotations

import asyncio
import json
from typing import TYPE_CHECKING

import pytest
from tests.support.access.principals import owner_of
from tests.support.cli import InnerCli
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import logged_in
from tests.support.waiting import wait_until

from decube.agent.bootstrap import join_cluster
from decube.client.join import request_join
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.client.routes import EXECUTOR_LABELS
from decube.installation.server_list import (
    prepare_first_server,
    prepare_joining_server,
    read_server_state,
)
from decube.kit.clock import SystemClock
from decube.kit.errors import AlreadyExists, Conflict, Denied, Invalid
from decube.model.joining import JoinRequest, JoinResponse, Role

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

# Nothing connects to these: no second server is listed.
HOST, OTHER_HOST = "127.0.0.2", "127.0.0.3"


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    directory = tmp_path_factory.mktemp("join")
    with Orchestrator(
        directory,
        DECUBE_STORE_BACKEND="auto",
        DECUBE_NODE_ID="first",
        DECUBE_ACCESS_AUDIT_OUTPUT=str(directory / "audit.log"),
    ) as started:
        (directory / "config.yaml").write_text("{}")
        started.command += ["--config", str(directory / "config.yaml")]
        started.ensure_started()
        started.wait_until_written(directory / "data" / "node.json", "pid")
        yield started


def create_token(server: Orchestrator, *options: str) -> tuple[str, str]:
    done = logged_in(server, "cluster-admin")("nodes", "token", "create", *options)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip(), done.stderr


def token_for(server: Orchestrator, role: Role) -> str:
    return create_token(server, "--as", role, "-o", "name")[0]


def join(
    server: Orchestrator, token: str, role: Role, name: str, *, dry_run: bool = False, **fields: str
) -> JoinResponse:
    request = JoinRequest(
        role=role,
        name=name,
        host=fields.get("host", HOST),
        executor_token=fields.get("executor_token", ""),
    )
    return asyncio.run(request_join(server.kubernetes_address, token, request, dry_run=dry_run))


def call(server: Orchestrator, method: str, path: str, body: object) -> None:
    async def send() -> None:
        api = KubernetesClient(load_client_config(server.kubeconfig))
        try:
            await api.call(method, path, body)
        finally:
            api.close()

    asyncio.run(send())


def test_the_released_command_stays_alone_on_stdout(server: Orchestrator) -> None:
    command, notes = create_token(server)
    assert command.startswith(f"decube agent --server {server.kubernetes_address} --token ")
    assert "decube join" in notes
    assert "warning: other machines cannot reach 127.0.0.1" in notes
    assert create_token(server, "--as", "server")[0].endswith(" --as server")


@pytest.mark.parametrize("address", ["https://127.0.0.1:6443", "[::1]:6443", "localhost"])
def test_each_form_of_a_loopback_address_gets_a_warning(server: Orchestrator, address: str) -> None:
    """A URL, as copied from a kubeconfig, got none."""
    assert "other machines cannot reach" in create_token(server, "--server", address)[1]


def test_a_token_yields_only_what_its_role_needs(server: Orchestrator, tmp_path: Path) -> None:
    for_nodes, for_executors = token_for(server, "node"), token_for(server, "executor")
    node = join(server, for_nodes, "node", "a")
    executor = join(server, for_executors, "executor", "a")
    assert node.kubernetes_addresses == (server.kubernetes_address,)
    assert executor.rest_urls == (f"http://{server.rest_address}",)
    assert executor.executor_token
    assert not any((node.executor_token, node.cluster_secrets, node.peer_secret))
    assert not any((executor.cluster_secrets, executor.peer_secret))
    for token, role in ((for_nodes, "server"), (for_nodes, "executor"), (for_executors, "node")):
        with pytest.raises(Denied, match="the token is for"):
            join(server, token, role, "b")  # type: ignore[arg-type]
    now = SystemClock().now()
    with pytest.raises(Denied, match="the token is for executors"):
        asyncio.run(
            join_cluster(server.kubernetes_address, for_executors, "b", tmp_path / "k", now)
        )
    audit = server.directory / "audit.log"
    user = f"system:bootstrap:{for_executors.partition('.')[0]}"
    wait_until(
        lambda: any(
            user in line and "/join/executor" in line for line in audit.read_text().splitlines()
        ),
        "the join is audited",
    )
    assert executor.executor_token not in audit.read_text() + server.log.read_text()


def test_a_joining_machine_learns_the_release_keys(server: Orchestrator) -> None:
    token, file, key = (
        token_for(server, "node"),
        server.directory / "release-keys",
        "RWQ" + "A" * 53,
    )
    file.write_text("")
    with pytest.raises(Invalid, match=r"on the server: .* has no key"):
        join(server, token, "node", "keys", dry_run=True)
    file.write_text(f"# a comment\n{key}\n")
    assert join(server, token, "node", "keys", dry_run=True).release_keys == (key,)
    file.unlink()
    assert join(server, token, "node", "keys", dry_run=True).release_keys == ()


def test_an_executor_is_joined_again_only_by_its_machine(server: Orchestrator) -> None:
    token, other = token_for(server, "executor"), token_for(server, "executor")
    assert not join(server, other, "executor", "c", dry_run=True).executor_token
    lost = join(server, token, "executor", "c").executor_token
    issued = join(server, token, "executor", "c").executor_token
    assert join(server, other, "executor", "c", executor_token=issued).executor_token == issued
    with pytest.raises(AlreadyExists, match="decube access tokens revoke"):
        join(server, other, "executor", "c", executor_token=lost)
    with pytest.raises(AlreadyExists):
        join(server, token, "executor", "c", host=OTHER_HOST)
    assert join(server, token_for(server, "server"), "executor", "c").executor_token != issued


def test_a_token_grants_its_labels_to_the_executor(server: Orchestrator) -> None:
    def reserved() -> object:
        return owner_of(server).call("GET", EXECUTOR_LABELS)["labels"]

    token = create_token(server, "--as", "executor", "--label", "env=prod", "-o", "name")[0]
    assert reserved() == [{"label": "env=prod", "executors": []}]
    issued = join(server, token, "executor", "prod").executor_token
    assert join(server, token, "executor", "prod", executor_token=issued).executor_token == issued
    plain = join(server, token_for(server, "executor"), "executor", "plain").executor_token
    with pytest.raises(AlreadyExists, match="has a token without these labels"):
        join(server, token, "executor", "plain", executor_token=plain, dry_run=True)
    for role, labels in (("node", {"zone": "a"}), ("executor", {"zone": "a env=test"})):
        with pytest.raises(Invalid, match="label"):
            call(server, "POST", "/decube/v1/node-tokens", {"role": role, "labels": labels})
    assert reserved() == [{"label": "env=prod", "executors": ["prod"]}]


def test_only_a_token_for_servers_replaces_a_dead_node(
    server: Orchestrator, tmp_path: Path
) -> None:
    status = {
        "addresses": [{"type": "InternalIP", "address": HOST}],
        "conditions": [{"type": "Ready", "status": "True"}],
    }
    node = {"metadata": {"name": "d"}, "status": status}
    call(server, "POST", "/api/v1/nodes", node)
    token, address, now = (
        token_for(server, "server"),
        server.kubernetes_address,
        SystemClock().now(),
    )
    with pytest.raises(Conflict, match="is still ready"):
        join(server, token, "node", "d", dry_run=True)
    with pytest.raises(AlreadyExists):
        asyncio.run(join_cluster(address, token, "d", tmp_path / "kubeconfig", now))
    status["conditions"] = [{"type": "Ready", "status": "Unknown"}]
    call(server, "PUT", "/api/v1/nodes/d/status", node)
    for rejected, host in ((token_for(server, "node"), HOST), (token, OTHER_HOST)):
        with pytest.raises(AlreadyExists):
            join(server, rejected, "node", "d", host=host)
    join(server, token, "node", "d")
    asyncio.run(join_cluster(address, token, "d", tmp_path / "kubeconfig", now))


def test_the_first_server_joins_itself_and_stays_embedded(
    server: Orchestrator, tmp_path: Path
) -> None:
    token, data = token_for(server, "server"), server.directory / "data"
    assert not join(server, token, "server", "first", host="127.0.0.1", dry_run=True).peer_secret
    response = join(server, token, "server", "first", host="127.0.0.1")
    request, before = (
        JoinRequest(role="server", name="first", host="127.0.0.1"),
        read_server_state(data),
    )
    prepare_joining_server(data, request, response)
    assert read_server_state(data) == before
    cli = InnerCli(reason="it reads the server's data directory")
    status = cli("cluster", "status", "--data-dir", str(data), "-o", "json")
    assert json.loads(status.stdout)["size"] == 1

    with pytest.raises(Invalid, match="other servers cannot reach first"):
        join(server, token, "server", "second")
    prepare_first_server(tmp_path, "other", HOST)
    (tmp_path / "etcd").mkdir()
    with pytest.raises(Conflict, match="data of another cluster"):
        prepare_joining_server(tmp_path, request, response)


def test_a_token_is_sent_only_to_the_cluster_that_created_it(server: Orchestrator) -> None:
    """The id and the secret are valid, so the join would succeed if the server got them."""
    of_another_ca = f"{token_for(server, 'node').rpartition('.')[0]}.{'0' * 64}"
    with pytest.raises(Denied, match="is not the server that created this token"):
        join(server, of_another_ca, "node", "e")
