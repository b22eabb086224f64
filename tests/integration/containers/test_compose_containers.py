"""The containers of a Compose file run, end and pull their images as under Docker."""

from __future__ import annotations

import json
import os
from base64 import b64encode
from contextlib import contextmanager
from functools import partial
from http.server import ThreadingHTTPServer
from threading import Thread
from typing import TYPE_CHECKING, Any, override

import pytest
from tests.support.nodes.containerd import IMAGE
from tests.support.nodes.images import Image, Registry
from tests.support.nodes.machines import cluster_of_machines, cut_power, restore_power
from tests.support.tools import require
from tests.support.users import logged_in
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.nodes.agent import Cluster

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
LOGIN = b64encode(b"ada:word").decode()
SERVER = ["sh", "-c", "trap 'exit 0' TERM; sleep 1000 & wait"]


class Project:
    """An application in a namespace of its own, and a developer with `edit`."""

    def __init__(self, cluster: Cluster, directory: Path, name: str) -> None:
        self.name, self.directory = name, directory
        path = f"{require('decube-compose').parent}{os.pathsep}{os.environ['PATH']}"
        cluster.kubectl("create", "namespace", name)
        user = logged_in(cluster, "edit", name)
        self.cli = user.with_variables(PATH=path, DOCKER_CONFIG=str(directory))

    def deploy(self, **services: object) -> str:
        file = self.directory / "compose.yaml"
        volumes: dict[str, object] = {"data": {}}
        file.write_text(json.dumps({"name": self.name, "services": services, "volumes": volumes}))
        done = self.cli("deploy", "-f", str(file), "--timeout", "3m")
        assert done.returncode == 0, done.stderr
        return done.stderr

    def log_in(self, registry: str, login: str) -> None:
        auths = {registry: {"auth": login}, "unused.example": {"auth": LOGIN}} if login else {}
        (self.directory / "config.json").write_text(json.dumps({"auths": auths}))

    def pod(self, service: str) -> dict[str, Any]:
        listed = self.cli(
            "get", "pods", "-n", self.name, f"-ldecube.io/service={service}", "-ojson"
        )
        pods = json.loads(listed.stdout)["items"]
        (pod,) = (pod for pod in pods if "deletionTimestamp" not in pod["metadata"])
        return dict(pod)

    def shell(self, service: str, script: str) -> str:
        name = self.pod(service)["metadata"]["name"]
        done = self.cli("exec", "-n", self.name, name, "--", "sh", "-c", script)
        return done.stdout + done.stderr


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with cluster_of_machines(tmp_path_factory.mktemp("compose"), ("one",)) as running:
        yield running


@contextmanager
def private_registry(cluster: Cluster) -> Iterator[tuple[str, type[Registry]]]:
    class PrivateRegistry(Registry):
        @override
        def do_GET(self) -> None:
            if self.headers["Authorization"] == f"Basic {LOGIN}":
                super().do_GET()
                return
            self.send_response(401)
            self.send_header("WWW-Authenticate", 'Basic realm="test"')
            self.send_header("Content-Length", "0")
            self.end_headers()

        do_HEAD = do_GET  # noqa: N815 - a name of the library

    with cluster.agents[0].containerd.network.entered():
        server = ThreadingHTTPServer(("127.0.0.1", 0), PrivateRegistry)
    thread = Thread(target=server.serve_forever, args=(0.01,))
    thread.start()
    try:
        yield f"127.0.0.1:{server.server_port}", PrivateRegistry
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


def test_a_container_has_dockers_confinement(cluster: Cluster, tmp_path: Path) -> None:
    project = Project(cluster, tmp_path, "confined")
    limits = {"pids_limit": 30, "ulimits": {"nofile": 400, "core": 0}}
    sysctls = {"sysctls": {"net.core.somaxconn": 1234, "kernel.msgmax": 4321}}
    project.deploy(web={"image": IMAGE, "command": SERVER, "user": "1000"} | limits | sysctls)
    read = "cd /proc/sys; cat net/core/somaxconn kernel/msgmax net/ipv4/ping_group_range"
    assert project.shell("web", read).split() == ["1234", "4321", "0", "2147483647"]
    assert project.shell("web", "httpd -p 80 && echo listens") == "listens\n"
    status = " ".join(project.shell("web", "cat /proc/1/status /proc/1/limits").split())
    for expected in ("Seccomp: 2", "CapBnd: 00000000a80425fb", "files 400 400", "file size 0 0"):
        assert expected in status
    assert "can't fork" in project.shell("web", "for i in $(seq 40); do sleep 2 & done")


def test_a_private_image_is_pulled_again_and_brings_its_health_check(
    cluster: Cluster, tmp_path: Path
) -> None:
    project = Project(cluster, tmp_path, "pulled")
    settings: dict[str, object] = {"Healthcheck": {"Test": ["CMD-SHELL", "test -f /version"]}}
    settings |= {"Entrypoint": ["false"], "Cmd": SERVER}
    with private_registry(cluster) as (address, registry):
        db = {"image": f"{address}/db:1", "entrypoint": [], "pull_policy": "always"}
        needs = {"db": {"condition": "service_healthy"}}
        services = {"db": db, "web": {"image": IMAGE, "command": SERVER, "depends_on": needs}}
        registry.image = Image(settings=settings, files={"version": b"one"})
        project.log_in(address, LOGIN)
        assert project.deploy(**services).count("with your login") == 1
        first = project.pod("db")
        assert "test -f /version" in str(first["spec"]["containers"][0]["readinessProbe"])

        project.log_in(address, b64encode(b"colleague:other").decode())
        project.deploy(**services)
        assert project.pod("db")["metadata"]["uid"] == first["metadata"]["uid"]

        registry.image = Image(settings=settings, files={"version": b"two"})
        project.log_in(address, "")
        project.deploy(**services)
        assert project.shell("db", "cat /version") == "two"
        assert project.cli("apps", "rollback", project.name).returncode == 0
        assert project.shell("db", "cat /version") == "one"


def test_an_image_without_a_shell_fills_a_shared_volume(cluster: Cluster, tmp_path: Path) -> None:
    project = Project(cluster, tmp_path, "filled")
    with private_registry(cluster) as (address, registry):
        registry.image = Image(files={"bin/sh": b"no program", "srv/page": b"of the image"})
        project.log_in(address, LOGIN)
        web = {"image": f"{address}/web:1", "volumes": ["data:/srv"], "stop_grace_period": "1s"}
        reader = {"image": IMAGE, "command": SERVER, "volumes": ["data:/data:ro"]}
        project.deploy(web=web | {"scale": 2}, reader=reader)
    assert project.shell("reader", "ls -A /data; cat /data/page") == "page\nof the image"


def test_after_a_reboot_a_server_comes_back_and_a_task_does_not(
    cluster: Cluster, tmp_path: Path
) -> None:
    project = Project(cluster, tmp_path, "tasks")
    commands = {"quick": ["true"], "slow": ["sleep", "8"], "server": SERVER}
    project.deploy(**{name: {"image": IMAGE, "command": words} for name, words in commands.items()})
    wait_until(lambda: project.pod("slow")["status"]["phase"] == "Succeeded", "it completes", 60)
    before = {name: project.pod(name) for name in ("quick", "slow")}
    for subject in ("deploy/quick", "service/quick"):
        assert "no known problem" in project.cli("why", subject, "-n", project.name).stdout
    status = project.cli("apps", "status", project.name)
    assert (status.returncode, status.stdout.count("completed")) == (0, 2), status.stdout

    cut_power(cluster.agents[0])
    restore_power(cluster.agents[0])
    wait_until(lambda: project.shell("server", "echo runs") == "runs\n", "it is back", 120)
    for name, old in before.items():
        pod = project.pod(name)
        assert (pod["metadata"]["uid"], pod["status"]["phase"]) == (
            old["metadata"]["uid"],
            "Succeeded",
        )
        assert pod["status"]["containerStatuses"][0]["restartCount"] == 0


def test_a_container_keeps_its_own_files_through_a_crash_and_a_reboot(
    cluster: Cluster, tmp_path: Path
) -> None:
    """Each restart began with the image's files, but with the stale content of a tmpfs."""
    project = Project(cluster, tmp_path, "lasting")
    count = "for f in /runs /memory/runs /dev/shm/runs; do echo x >>$$f; done; rm -f /crash"
    script = f"{count}; until test -e /crash; do sleep 0.1; done; exit 1"
    service = {"image": IMAGE, "command": ["sh", "-c", script], "tmpfs": ["/memory"]}
    project.deploy(web=service | {"stop_grace_period": "1s"})

    def has_run(times: int) -> bool:
        read = "test ! -e /crash && grep -hc x /runs /memory/runs /dev/shm/runs"
        return project.shell("web", read).split() == [str(times), "1", "1"]

    for times in (2, 3):
        project.shell("web", "touch /crash")
        wait_until(partial(has_run, times), "it has its files", 120)
    cut_power(cluster.agents[0])
    restore_power(cluster.agents[0])
    wait_until(partial(has_run, 4), "it has its files", 120)


def test_a_restart_keeps_the_files_of_a_container(cluster: Cluster, tmp_path: Path) -> None:
    """No option kept them, as `docker compose restart` does."""
    project = Project(cluster, tmp_path, "restarted")
    # It exits with 0 when it is stopped, which must not count as the end of a task.
    project.deploy(web={"image": IMAGE, "command": ["sh", "-c", f"echo x >>/runs; {SERVER[2]}"]})
    for options, runs in ((("--keep-files",), 2), (("--keep-files",), 3), ((), 1)):
        project.cli.succeed("apps", "restart", "--name", project.name, *options)
        assert project.pod("web")["status"]["containerStatuses"][0]["restartCount"] == runs - 1
        wait_until(lambda runs=runs: project.shell("web", "cat /runs") == "x\n" * runs, "its files")
