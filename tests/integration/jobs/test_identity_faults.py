"""The identity of runs without its prerequisites, after a restore, and after a failover."""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import InnerCli
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.fleet import SecuredFleet, power_cut
from tests.support.jobs.runbooks import (
    HOLD,
    LEAK,
    Member,
    Shop,
    leaked_token,
    rejection_of,
    tools_on_path,
)
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import wait_until

from decube.client.local_token import with_local_token
from decube.client.rest import RestClient
from decube.client.routes import ACCESS, EXECUTORS, JOBS, RUNS
from decube.kit.errors import Conflict

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.node import NodeProcess

JOB = {"name": "a", "command": ["true"], "service_account": "shop/deployer"}


def test_a_server_without_the_orchestrator_accepts_no_account(node: NodeProcess) -> None:
    node.ensure_started()
    with pytest.raises(Conflict, match="decube up --orchestrator"):
        with_local_token(RestClient(node.rest_address, 30)).call("POST", JOBS, body=JOB)


def test_no_run_starts_on_an_old_executor_or_without_access_control(tmp_path: Path) -> None:
    with Orchestrator(tmp_path) as node:
        node.ensure_started()
        shop = Shop(node)
        shop.ada.call("POST", JOBS, body=JOB)
        run_id = shop.ada.call("POST", RUNS, body={"job": "a"})["run"]["id"]

        def work_of(client: RestClient, name: str, *features: str) -> object:
            body = {"instance": name, "features": features}
            session = client.call("POST", f"{EXECUTORS}/{name}/sessions", body=body)["session"]
            poll = {"session": session, "free": 1, "wait_seconds": 0.3}
            return client.call("POST", f"{EXECUTORS}/{name}/work", body=poll)["assignments"]

        assert work_of(shop.ada.rest, "old", "outputs", "files") == []
        assert "supports service_account: upgrade it" in shop.ada.run(run_id)["reason"]

        shop.ada.call("PUT", ACCESS, body={"is_on": False})
        owner = with_local_token(RestClient(node.rest_address, 30))
        assert work_of(owner, "new", "service_account") == []
        assert "needs access control" in owner.call("GET", f"{RUNS}/{run_id}")["run"]["reason"]
        for path, body in ((RUNS, {"job": "a"}), (JOBS, JOB | {"name": "b"})):
            with pytest.raises(Conflict, match="decube access init"):
                owner.call("POST", path, body=body)


@pytest.mark.slow
def test_a_restore_revives_only_the_tokens_of_runs_that_continue(tmp_path: Path) -> None:
    """The snapshot has three running jobs. One ends, and one dies with its machine."""
    data, old = tmp_path / "data", tmp_path / "old"
    with Orchestrator(tmp_path, DECUBE_JOBS_EXECUTOR_TTL="120s") as node:
        node.ensure_started()
        shop, address = Shop(node), node.rest_address
        executors = [ExecutorProcess(tmp_path / name, address) for name in ("stays", "dies")]
        try:
            for executor in executors:
                label = f"fate={executor.directory.name}"
                executor.start(*shop.executor_options(executor), "--label", label)
            runs, tokens = {}, {}
            for name, fate in (("ends", "stays"), ("continues", "stays"), ("dies", "dies")):
                shop.sam.publish(name, f"{LEAK}; {HOLD}", requires={"fate": fate})
                runs[name] = shop.rita.start(name, tmp_path / f"{name}.go")
                tokens[name] = leaked_token(tmp_path / f"{name}.go")
            assert shop.ada.cli("snapshots", "create", "before").returncode == 0
            (tmp_path / "ends.go").touch()
            shop.rita.wait(runs["ends"])

            assert shop.ada.cli("snapshots", "restore", "before", "--yes").returncode == 0
            assert "has ended" in rejection_of(address, tokens["ends"])
            wait_until(lambda: not rejection_of(address, tokens["continues"]), "it is confirmed")

            node.kill()
            power_cut(executors[1])
            data.rename(old)
            restore = (
                "snapshots",
                "restore",
                "before",
                "--from",
                str(old),
                "--data-dir",
                str(data),
            )
            restored = InnerCli(reason="it writes the data directory of a stopped server")(*restore)
            assert restored.returncode == 0, restored.stderr
            shutil.copy(old / "cluster-secret.key", data)
            node.ensure_started()
            assert rejection_of(address, tokens["ends"])
            assert "no executor has confirmed" in rejection_of(address, tokens["dies"])
            wait_until(lambda: not rejection_of(address, tokens["continues"]), "it is confirmed")
            assert "has ended" in rejection_of(address, tokens["ends"])
        finally:
            for executor in executors:
                executor.close()


@pytest.mark.slow
def test_kubectl_follows_a_failover_and_a_lost_run_loses_its_token(tmp_path: Path) -> None:
    file, tools = tmp_path / "go", tools_on_path()
    server = "kubectl config view -o jsonpath={..server}"
    script = f"""
        kubectl config set-context --current --namespace kube-public; first=$({server}); {LEAK}
        until [ "$({server})" != "$first" ]; do sleep 0.2; done
        kubectl auth whoami -o jsonpath={{..username}} >"$file.user"; touch "$file.done"; {HOLD}
    """
    with SecuredFleet(tmp_path, 3, ttl_s=20) as fleet:
        first, *others = fleet.servers
        addresses = ",".join(node.rest_address for node in fleet.servers)
        executor = ExecutorProcess(tmp_path / "executor", addresses)
        fleet.executors.append(executor)
        executor.start("--token", fleet.token, environment=tools)
        job = JOB | {"command": ["sh", "-ec", script], "service_account": "default/default"}
        job |= {"env_vars": {"args": [{"name": "file"}]}, "on_lost": "keep"}
        fleet.request("POST", "jobs", job)
        ada = Member(others[0].rest_address, fleet.token)
        run = ada.call("POST", RUNS, body={"job": "a", "arguments": {"file": str(file)}})["run"]
        token = leaked_token(file)
        assert not any(rejection_of(node.rest_address, token) for node in fleet.servers)

        executor.kill()
        first.kill()
        executor.start("--token", fleet.token, environment=tools)
        wait_until((tmp_path / "go.done").exists, "kubectl has reached another server")
        assert (tmp_path / "go.user").read_text() == "system:serviceaccount:default:default"

        executor.kill()
        wait_until(lambda: ada.run(run["id"])["state"] == "LOST", "the run is lost")
        for node in others:
            assert "has lost its executor" in rejection_of(node.rest_address, token)
