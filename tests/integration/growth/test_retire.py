"""`decube nodes retire` locks a machine out for good, and frees its name for another."""

from __future__ import annotations

import asyncio
import json
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.access.principals import owner_of
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import as_owner, logged_in, turn_on_access_control
from tests.support.waiting import wait_until

from decube.agent.bootstrap import join_cluster, renew_node_client_certificate
from decube.cli.orchestrator.volume_inventory import LocalVolume
from decube.client.http_client import Request
from decube.client.join import connect_with_token, parse_server_address, request_join
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import (
    ClientConfig,
    load_client_config,
    read_client_certificate,
)
from decube.keyring.sources import SECRET_FILE
from decube.kit.clock import SystemClock
from decube.kit.crypto.signing_request import create_signing_request
from decube.kit.errors import AlreadyExists, Conflict, Denied, Invalid, NotFound, Unauthenticated
from decube.kube.kinds import SERVICES
from decube.kube.local_volumes import OnDiskVolumeRecord
from decube.machine_updates import PLAN_PATH
from decube.model.joining import JoinRequest, Role

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path
    from subprocess import CompletedProcess

PODS = "/api/v1/namespaces/default/pods"
REVIEWS = "/apis/authentication.k8s.io/v1/selfsubjectreviews"


def new_server(directory: Path) -> Orchestrator:
    return Orchestrator(directory, DECUBE_STORE_BACKEND="auto", DECUBE_NODE_ID="first")


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with new_server(tmp_path_factory.mktemp("retire")) as started:
        started.ensure_started()
        turn_on_access_control(started)
        yield started


def call(config: Path | ClientConfig, method: str, path: str, body: object = None) -> Any:  # noqa: ANN401
    async def send() -> object:
        api = KubernetesClient(
            config if isinstance(config, ClientConfig) else load_client_config(config)
        )
        try:
            return await api.call(method, path, body)
        finally:
            api.close()

    return asyncio.run(send())


def with_token(server: Orchestrator, token: str) -> ClientConfig:
    return load_client_config(server.kubeconfig)._replace(token=token)


def is_accepted(config: Path | ClientConfig) -> bool:
    try:
        call(config, "POST", REVIEWS, {})
    except Unauthenticated:
        return False
    return True


def join_token(server: Orchestrator, role: str = "node", name: str = "") -> str:
    body = {"role": role, "node": name}
    return str(call(server.kubeconfig, "POST", "/decube/v1/node-tokens", body)["token"])


def join_node(server: Orchestrator, name: str, file: Path, token: str = "") -> Path:
    token, now = token or join_token(server), SystemClock().now()
    asyncio.run(join_cluster(server.kubernetes_address, token, name, file, now))
    call(file, "POST", "/api/v1/nodes", {"metadata": {"name": name}})
    return file


def retire(server: Orchestrator, *arguments: str) -> CompletedProcess[str]:
    return logged_in(server, "cluster-admin")("nodes", "retire", *arguments)


def create_pod_token(server: Orchestrator, node: str) -> str:
    spec = {"nodeName": node, "containers": [{"name": "main", "image": "shell"}]}
    pod = call(server.kubeconfig, "POST", PODS, {"metadata": {"name": node}, "spec": spec})
    bound = {"kind": "Pod", "apiVersion": "v1", "name": node, "uid": pod["metadata"]["uid"]}
    path = "/api/v1/namespaces/default/serviceaccounts/default/token"
    created = call(server.kubeconfig, "POST", path, {"spec": {"boundObjectRef": bound}})
    return str(created["status"]["token"])


def test_every_credential_of_the_machine_ends(server: Orchestrator, tmp_path: Path) -> None:
    used, for_other = join_token(server, "server"), join_token(server, name="other")
    node, bystander = join_node(server, "a", tmp_path / "a", used), tmp_path / "bystander"
    join_node(server, "bystander", bystander)
    request = JoinRequest(role="executor", name="a", host="127.0.0.2")
    executor = asyncio.run(request_join(server.kubernetes_address, used, request)).executor_token
    owner_of(server).call("POST", "/api/v1/executors/a/sessions", body={"instance": "1"})
    held = [node, with_token(server, executor), with_token(server, create_pod_token(server, "a"))]

    preview = retire(server, "a", "--dry-run")
    assert "nothing replaces these pods: default/a" in preview.stderr
    assert "--yes is required" in retire(server, "a").stderr
    assert all(map(is_accepted, held))

    async def retire_during_watch() -> None:
        api = KubernetesClient(load_client_config(node))
        try:
            async with asyncio.timeout(30):
                events = api.watch(SERVICES, {}, "0")
                await anext(events)
                done = await asyncio.to_thread(retire, server, "a", "--yes")
                assert done.returncode == 0, done.stderr
                async for _ in events:
                    pass
        finally:
            api.close()

    with pytest.raises((Unauthenticated, Denied)):
        asyncio.run(retire_during_watch())
    assert not any(map(is_accepted, held))
    with pytest.raises(Unauthenticated, match='"a" was retired'):
        asyncio.run(renew_node_client_certificate(load_client_config(node), "a", node))
    with pytest.raises(Unauthenticated):
        join_node(server, "b", tmp_path / "b", used)
    with pytest.raises(NotFound):
        call(server.kubeconfig, "GET", "/api/v1/nodes/a")
    assert not owner_of(server).call("GET", "/api/v1/executors")["executors"]
    absent = "/api/v1/executors?absent=true"
    wait_until(lambda: not owner_of(server).call("GET", absent)["count"], "no fan-out awaits it")
    assert is_accepted(bystander)
    join_node(server, "other", tmp_path / "other", for_other)
    assert retire(server, "a", "--yes").returncode == 0


def test_a_successor_revives_nothing(server: Orchestrator, tmp_path: Path) -> None:
    old = join_node(server, "c", tmp_path / "old")
    assert retire(server, "c", "--yes").returncode == 0
    new = join_node(server, "c", tmp_path / "new")
    asyncio.run(renew_node_client_certificate(load_client_config(new), "c", new))
    assert (is_accepted(old), is_accepted(new)) == (False, True)

    async def rejoin_as_the_old_node(token: str) -> tuple[ClientConfig, dict[str, str]]:
        certificate, key = read_client_certificate(old)
        config, _ = await connect_with_token(parse_server_address(server.kubernetes_address), token)
        request = (await create_signing_request(key.decode())).request
        return config, {"node": "c", "request": request, "previous": certificate.decode()}

    config, body = asyncio.run(rejoin_as_the_old_node(join_token(server)))
    with pytest.raises(AlreadyExists):
        call(config, "POST", "/decube/v1/node-certificates", body)
    assert retire(server, "c", "--yes").returncode == 0
    assert not is_accepted(new)


def test_mistakes_change_nothing(server: Orchestrator, tmp_path: Path) -> None:
    node = join_node(server, "d", tmp_path / "d")
    assert "first is the only server" in retire(server, "first", "--yes").stderr
    assert "is not the name of a machine" in retire(server, "d?x", "--yes").stderr
    with pytest.raises(Denied, match="cannot retire machines"):
        call(node, "POST", "/decube/v1/retirements/d", {})
    call(server.kubeconfig, "DELETE", "/api/v1/nodes/d")
    assert "--unknown locks it out" in retire(server, "d", "--yes").stderr
    assert is_accepted(node)

    async def retire_during_tunnel() -> None:
        api = KubernetesClient(load_client_config(node))
        tasks = Request("GET", "/decube/v1/agents/d/tasks")
        try:
            async with asyncio.timeout(30), api.stream(tasks, 60) as (response, chunks):
                assert response.status == 200
                await asyncio.to_thread(retire, server, "d", "--yes", "--unknown")
                async for _ in chunks:
                    pass
        finally:
            api.close()

    asyncio.run(retire_during_tunnel())
    assert not is_accepted(node)


def test_only_a_dead_machine_is_replaced_and_only_by_a_server(
    server: Orchestrator, tmp_path: Path
) -> None:
    node, for_servers = join_node(server, "g", tmp_path / "g"), join_token(server, "server")

    def replace(name: str, role: Role, token: str, *, dry_run: bool = False) -> None:
        request = JoinRequest(role=role, name="new", host="127.0.0.2", replaces=name)
        asyncio.run(request_join(server.kubernetes_address, token, request, dry_run=dry_run))

    with pytest.raises(Invalid, match="only a server replaces"):
        replace("g", "node", join_token(server))
    with pytest.raises(Denied, match="the token is for nodes"):
        replace("g", "server", join_token(server))
    with pytest.raises(Invalid, match="no machine is called"):
        replace("typo", "server", for_servers)
    with pytest.raises(Conflict, match="is still alive"):
        replace("first", "server", for_servers, dry_run=True)
    with pytest.raises(Invalid, match="other servers cannot reach"):
        replace("g", "server", for_servers)
    owner_of(server).call("POST", "/api/v1/executors/ci/sessions", body={"instance": "1"})
    with pytest.raises(Conflict, match="is still alive"):
        replace("ci", "server", for_servers, dry_run=True)
    assert is_accepted(node)


def test_it_names_what_it_cannot_lock_out(server: Orchestrator, tmp_path: Path) -> None:
    """It reported a lock-out although the executor had the credential of another user."""
    join_node(server, "h", tmp_path / "h")
    assert "h is retired and locked out" in retire(server, "h", "--yes").stdout
    owner_of(server).call("POST", "/api/v1/executors/i/sessions", body={"instance": "1"})
    done = retire(server, "i", "--yes")
    assert "may not be locked out:\nits executor has no token of its own" in done.stdout


def test_the_machine_leaves_an_unfinished_plan(server: Orchestrator) -> None:
    """The plan waited for it, and a successor with its name would have got its orders."""
    body = {"instance": "1", "version": "0.4.0"}
    owner_of(server).call("POST", "/api/v1/executors/j/sessions", body=body)
    request = {"work": {"action": "reboot"}, "names": ["first", "j"]}
    assert len(call(server.kubeconfig, "POST", PLAN_PATH, request)["machines"]) == 2
    assert retire(server, "j", "--yes").returncode == 0
    (left,) = call(server.kubeconfig, "GET", PLAN_PATH)["machines"]
    assert left["name"] == "first"


def test_it_waits_for_runs_and_warns_about_volumes(server: Orchestrator, tmp_path: Path) -> None:
    node, owner = join_node(server, "e", tmp_path / "e"), owner_of(server)
    volume = LocalVolume("pvc-1", "e", OnDiskVolumeRecord(), None).to_persistent_volume("Delete")
    call(server.kubeconfig, "POST", "/api/v1/persistentvolumes", volume)
    session = owner.call("POST", "/api/v1/executors/e/sessions", body={"instance": "1"})
    cli = logged_in(server, "admin")
    (tmp_path / "job.yaml").write_text("name: slow\ncommand: [sleep, '600']\n")
    for command in (("jobs", "create", "-f", str(tmp_path / "job.yaml")), ("jobs", "run", "slow")):
        assert (done := cli(*command)).returncode == 0, done.stderr
    owner.call("POST", "/api/v1/executors/e/work", body={"session": session["session"], "free": 1})
    wait_until(lambda: "ASSIGNED" in cli("jobs", "runs").stdout, "the run is assigned")
    assert "e still has runs" in retire(server, "e", "--yes", "--timeout", "1s").stderr
    assert is_accepted(node)
    result = json.loads(retire(server, "e", "--yes", "--now", "-o", "json").stdout)
    assert "the files stay on e: pvc-1" in result["warnings"][0]
    kept = call(server.kubeconfig, "GET", "/api/v1/persistentvolumes/pvc-1")
    assert "deletionTimestamp" not in kept["metadata"]

    # It said that the files were being deleted.
    done = logged_in(server, "cluster-admin")("volumes", "remove", "pvc-1", "--yes")
    assert "its files stay on e, which is no longer a node" in done.stdout, done.stderr


def test_it_holds_after_restarts_and_restores(tmp_path: Path) -> None:
    with new_server(tmp_path) as server:
        server.ensure_started()
        node = join_node(server, "f", tmp_path / "f")
        cli = logged_in(server, "admin")
        assert cli("snapshots", "create", "before").returncode == 0
        # Without access control, the role does not let it see the runs that it must wait for.
        owner_of(server).call("POST", "/api/v1/executors/f/sessions", body={"instance": "1"})
        denied = retire(server, "f", "--yes")
        assert (denied.returncode, "with --now" in denied.stderr) == (11, True), denied.stderr
        assert retire(server, "f", "--yes", "--now").returncode == 0
        assert cli("snapshots", "restore", "before", "--yes").returncode == 0
        assert not is_accepted(node)
        assert cli("snapshots", "create", "after").returncode == 0
        server.kill()
        server.ensure_started()
        assert not is_accepted(node)
        server.stop()
        data = tmp_path / "data"
        lost = data.rename(tmp_path / "lost")
        done = as_owner(server, reason="`restore --from` works on the server's files")(
            *("snapshots", "restore", "before", "--data-dir", str(data)),
            *("--from", str(lost / "snapshots"), "--secret-file", str(lost / SECRET_FILE)),
        )
        assert "stays locked out" in done.stdout + done.stderr
        server.ensure_started()
        assert not is_accepted(node)
