"""Servers, agents and executors of 0.7.0 work with today's, and change places under load.

The old programs are that commit's Python code, with today's Rust core.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.cli import Cli
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.node import DECUBE, QuickEtcd
from tests.support.nodes.agent import Agent, Cluster, is_ready
from tests.support.nodes.containerd import IMAGE, private_containerd
from tests.support.old_release import OLDEST_MIXED, extract_old_program
from tests.support.orchestrator.stateful_set import keep_data_of_two_pods
from tests.support.waiting import wait_until

from decube.kube.kinds import SERVICES

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]
RESIZED = {"requests": {"cpu": "20m", "memory": "32Mi"}, "limits": {"memory": "64Mi"}}
RESIZE = (
    *("patch", "pod", "sized", "--subresource=resize", "-p"),
    json.dumps({"spec": {"containers": [{"name": "main", "resources": RESIZED}]}}),
)

# On a busy machine, a restart can take longer than the usual TTL.
SETTINGS = {"DECUBE_STORE_BACKEND": "etcd", "DECUBE_JOBS_EXECUTOR_TTL": "5m"}
WEB = "mkdir /www; echo served > /www/index.html; echo started; exec httpd -f -h /www"


@pytest.fixture(scope="module")
def old(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the old command."""
    return extract_old_program(tmp_path_factory.mktemp(OLDEST_MIXED), OLDEST_MIXED)


@pytest.mark.parametrize("first", ["server", "clients"])
def test_a_cluster_works_in_each_step_of_an_upgrade(tmp_path: Path, old: Path, first: str) -> None:
    with (
        private_containerd() as containerd,
        containerd.network.entered(),
        QuickEtcd(tmp_path) as etcd,
        Cluster(tmp_path, **SETTINGS, DECUBE_STORE_ENDPOINTS=etcd.etcd_address) as server,
    ):
        etcd.ensure_started()
        containerd.set_network(has_pods=False)
        server.command[0] = str(old)
        server.ensure_started()
        agent = Agent(server, containerd, "one", "127.0.0.1")
        executor = ExecutorProcess(tmp_path / "executor", server.rest_address)
        agent.program = executor.program = old
        cli = Cli(
            {"DECUBE_ADDRESS": server.rest_address, "HOME": str(tmp_path)},
            reason="without access control, only the owner may use jobs",
        )

        def upgrade_server() -> None:
            server.stop()
            server.command[0] = str(DECUBE)
            server.ensure_started()

        def upgrade_clients() -> None:
            agent.stop()
            executor.kill()
            agent.program = executor.program = DECUBE
            executor.start()
            agent.start()

        steps = [upgrade_server, upgrade_clients][:: 1 if first == "server" else -1]
        agent.start()
        executor.start()
        try:
            server.run_pod("web", "sh", "-c", WEB)
            server.wait_for_ready_pods("web")
            container = server.pod("web")["status"]["containerStatuses"][0]["containerID"]
            run_id = start_long_job(cli, tmp_path)
            start_pod_with_secret(server)
            requests = {"requests": {"cpu": "10m"}}
            server.run_pod(
                "sized", containers=[{"name": "main", "image": IMAGE, "resources": requests}]
            )
            server.wait_for_ready_pods("sized")
            steps[0]()
            change_secret(server)
            use_pods_and_jobs(server, cli)
            keep_data_of_two_pods(server)
            steps[1]()
            (tmp_path / "end").touch()
            assert cli("jobs", "logs", run_id, "--follow").stdout == "began\nended\n"
            assert (tmp_path / "starts").read_text() == "once\n"
            resize_pod_of_old_agent(server)
            assert server.pod("web")["status"]["containerStatuses"][0]["containerID"] == container
            assert server.kubectl("exec", "web", "--", "echo", "inside") == "inside\n"
        finally:
            executor.close()
            agent.stop()


def resize_pod_of_old_agent(server: Cluster) -> None:
    """Resize a container that the old agent has started, without a restart."""

    def wait_for_resources(holds: Callable[[object], bool]) -> dict[str, Any]:
        return server.wait_for_status(
            "sized",
            lambda status: holds(status["containerStatuses"][0].get("resources")),
            "its size",
        )

    wait_for_resources(bool)
    server.kubectl(*RESIZE)
    status = wait_for_resources(lambda resources: resources == RESIZED)
    assert status["containerStatuses"][0]["restartCount"] == 0


def start_pod_with_secret(server: Cluster) -> None:
    """Start a container that shows the filesystem of its Secret, and ends when that changes."""
    server.kubectl("create", "secret", "generic", "login", "--from-literal=word=old")
    script = (
        "stat -f -c %T /login; word=$(cat /login/word); "
        "while grep -q $word /login/word; do sleep 0.2; done"
    )
    main = {"name": "main", "image": IMAGE, "command": ["sh", "-c", script]}
    server.run_pod(
        "reader",
        containers=[{**main, "volumeMounts": [{"name": "login", "mountPath": "/login"}]}],
        volumes=[{"name": "login", "secret": {"secretName": "login"}}],
    )
    server.wait_for_ready_pods("reader")


def change_secret(server: Cluster) -> None:
    """Change a Secret that the old agent wrote, and see it on a tmpfs after the restart."""
    for restarts, word in enumerate(("new", "third"), start=1):
        server.kubectl("patch", "secret", "login", "-p", json.dumps({"stringData": {"word": word}}))
        server.wait_for_status(
            "reader",
            lambda status, restarts=restarts: (
                is_ready(status) and status["containerStatuses"][0]["restartCount"] == restarts
            ),
            "the container has seen the change",
        )
        wait_until(lambda: server.logs("reader") == "tmpfs\n", "the Secret is in memory")


def publish(cli: Cli, name: str, script: str, **fields: object) -> None:
    job = json.dumps({"name": name, "command": ["sh", "-c", script], **fields})
    done = cli("jobs", "create", "-f", "-", typed=job)
    assert done.returncode == 0, done.stderr


def start_long_job(cli: Cli, directory: Path) -> str:
    wait = f"until [ -e {directory}/end ]; do sleep 0.2; done"
    publish(cli, "long", f"echo began; echo once >> {directory}/starts; {wait}; echo ended")
    run_id = cli("jobs", "run", "long", "-o", "name").stdout.strip().rpartition("/")[2]
    wait_until((directory / "starts").exists, "the job runs")
    return run_id


def use_pods_and_jobs(server: Cluster, cli: Cli) -> None:
    """Use logs, `exec`, a Service, and a job with a secret."""
    server.kubectl("expose", "pod", "web", "--port=80")
    address = server.objects.get(SERVICES, "web")["spec"]["clusterIP"]
    request = rf"printf 'GET / HTTP/1.0\r\n\r\n' | nc -w 2 {address} 80 | grep served"
    server.run_pod(
        "client", "sh", "-c", f"until {request}; do sleep 1; done", restartPolicy="Never"
    )
    server.wait_for_phase("client", "Succeeded")
    assert server.logs("web") == "started\n"
    assert server.kubectl("exec", "web", "--", "echo", "inside") == "inside\n"
    publish(cli, "short", 'echo "${#KEY}"; exit 3', env_vars={"secrets": [{"name": "KEY"}]})
    assert cli("jobs", "secrets", "set", "short", "KEY", typed="twelve chars").returncode == 0
    done = cli("jobs", "run", "short", "--wait")
    assert (done.returncode, done.stdout) == (3, "12\n"), done.stderr
