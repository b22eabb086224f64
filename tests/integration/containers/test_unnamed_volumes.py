"""An image's `VOLUME` and a volume without a name keep their files, as under Docker."""

from __future__ import annotations

import json
import os
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.nodes.images import Image
from tests.support.nodes.machines import cluster_of_machines
from tests.support.orchestrator.backups import restic_on_path
from tests.support.tools import require
from tests.support.users import logged_in
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path
    from subprocess import CompletedProcess

    from tests.support.nodes.agent import Cluster

IMAGES = {
    "plain": Image(files={"seed/of/image": b"plain"}),
    "db": Image(settings={"Volumes": {"/srv/data/": {}}}, files={"srv/data/seed": b"seed"}),
}
# Like Redis, it writes when it is stopped.
SERVER = "trap 'sleep 1; echo stop >>/srv/data/log; exit' TERM; sleep 1000 & wait"
SERVICE = {
    "image": "db:1",
    "command": ["sh", "-c", SERVER],
    "healthcheck": {"test": "true", "interval": "1s"},
}


class Project:
    """An application in a namespace of its own."""

    def __init__(self, cluster: Cluster, directory: Path, name: str) -> None:
        self.cluster, self.name, self.file = cluster, name, directory / "compose.yaml"
        path = f"{require('decube-compose').parent}{os.pathsep}{os.environ['PATH']}"
        cluster.kubectl("create", "namespace", name)
        self.cli = logged_in(cluster, "edit", name).with_variables(PATH=path)

    def write(self, version: int, **fields: object) -> None:
        service = SERVICE | {"environment": {"VERSION": version}} | fields
        project = {"name": self.name, "services": {"db": service}, "volumes": {"named": {}}}
        self.file.write_text(json.dumps(project))

    def try_deploy(self, version: int, **fields: object) -> CompletedProcess[str]:
        self.write(version, **fields)
        return self.cli("deploy", "-f", str(self.file), "--timeout", "3m")

    def deploy(self, version: int, **fields: object) -> str:
        done = self.try_deploy(version, **fields)
        assert done.returncode == 0, done.stderr
        return done.stderr

    def deploy_like_an_earlier_release(self, version: int, **fields: object) -> None:
        async def unchanged(_: object, inputs: object, *__: object) -> tuple[object, list[str]]:
            return inputs, []

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("decube.cli.applications.image_volumes.with_image_volumes", unchanged)
            self.deploy(version, **fields)

    def run(self, *arguments: str) -> str:
        done = self.cli(*arguments[:1], "-n", self.name, *arguments[1:])
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def shell(self, script: str, pod: str = "deploy/db") -> str:
        return self.run("exec", pod, "-c", "main", "--", "sh", "-ec", script)

    def objects(self, kind: str) -> list[dict[str, Any]]:
        return list(json.loads(self.run("get", kind, "-o", "json"))["items"])

    def why(self) -> str:
        return " ".join(self.cli("why", "deploy/db", "-n", self.name).stdout.split())


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("unnamed")
    with restic_on_path(directory), cluster_of_machines(directory, ("one",)) as running:
        for name, image in IMAGES.items():
            archive = image.archive(f"docker.io/library/{name}:1")
            done = running.agents[0].containerd.control("images", "import", "-", data=archive)
            assert done.returncode == 0, done.stderr
        yield running


@pytest.fixture
def project(cluster: Cluster, tmp_path: Path, request: pytest.FixtureRequest) -> Project:
    return Project(cluster, tmp_path, request.node.name[5:30].replace("_", "-").strip("-"))


@pytest.mark.timeout(400)
def test_files_outside_of_claims_are_reported_and_then_moved(project: Project) -> None:
    """They were lost at each update, and the backup of the volume above them said `Succeeded`."""
    project.deploy_like_an_earlier_release(1, volumes=["named:/srv"])
    assert "VOLUME" not in project.why()
    project.shell("echo row >/srv/data/log; chown 70:71 /srv/data; chmod 750 /srv/data")
    project.shell("mkdir /uploads; echo photo >/uploads/a; ln /uploads/a /uploads/b")
    backup = project.cli("backups", "create", "-n", project.name, "-o", "json").stdout
    assert '"Partial"' in backup
    assert "its files in /srv/data are not saved" in backup
    assert "written to the VOLUME /srv/data outside of any claim" in project.why()

    output = project.deploy(1, volumes=["named:/srv", "/uploads", "/seed"])
    assert "db: moving /seed into the volume db-seed-" in output
    read = "cat /srv/data/seed /srv/data/log /uploads/b; stat -c '%u:%g %a' /srv/data; ls -A /seed"
    assert project.shell(read) == "seedrow\nstop\nphoto\n70:71 750\n"
    assert "VOLUME" not in project.why()

    assert project.cli("apps", "rollback", project.name, "--to", "1").returncode == 0
    assert project.shell(read) == "seedrow\nstop\nstop\nphoto\n70:71 750\n"


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_a_new_volume_starts_with_the_files_of_a_new_image(project: Project) -> None:
    project.deploy(1, image="plain:1", volumes=["/seed"])
    project.shell("mkdir -p /srv/data; echo old >/srv/data/file; echo mine >>/seed/of/image")
    output = project.deploy(2, volumes=["/seed"], restart="always")
    assert "/srv/data becomes the volume" not in output
    assert project.shell("ls -A /srv/data; cat /seed/of/image") == "seed\nplainmine\n"
    project.shell("echo row >/srv/data/log; kill 1")
    wait_until(lambda: "1/1 Running 1" in " ".join(project.run("get", "pods").split()), "restart")
    assert project.shell("cat /srv/data/log") == "row\nstop\n"
    assert "Succeeded" in project.cli("backups", "create", "-n", project.name).stdout


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_replicas_share_no_files_and_keep_their_rolling_update(project: Project) -> None:
    assert "each pod has its own /srv/data" in project.deploy(1, scale=2)
    first, second = (pod["metadata"]["name"] for pod in project.objects("pods"))
    project.shell("echo mine >/srv/data/own", first)
    assert project.shell("ls -A /srv/data", second) == "seed\n"
    assert project.objects("deploy")[0]["spec"]["strategy"]["type"] == "RollingUpdate"
    wait_until(lambda: f"the pod {first}, which has written" in project.why(), "it is a problem")
    assert "an update would erase the files" in project.try_deploy(2, scale=2).stderr
    project.deploy(1, scale=2)
    assert project.shell("cat /srv/data/own", first) == "mine\n"
    scratch = "backups.decube.io/exclude-volumes=/srv/data"
    project.cluster.kubectl("annotate", "-n", project.name, f"pod/{first}", scratch)
    assert "VOLUME" not in project.why()


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_the_files_of_the_image_are_not_unsaved(project: Project) -> None:
    """They counted as written if an init container had started before they were copied."""
    project.deploy(1, scale=2, read_only=True, volumes=["/tmp"])  # noqa: S108 - in the container
    assert "Succeeded" in project.cli("backups", "create", "-n", project.name).stdout


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_the_move_outlasts_the_command_and_the_agent(project: Project) -> None:
    agent, slow = project.cluster.agents[0], SERVER.replace("sleep 1;", "sleep 5;")
    project.deploy_like_an_earlier_release(1, command=["sh", "-c", slow])
    project.shell("echo row >/srv/data/log")
    (old,) = project.objects("pods")
    project.write(2)
    with project.cli.start("deploy", "-f", str(project.file)) as command:
        wait_until(
            lambda: "Terminating" in project.run("get", "pods", old["metadata"]["name"]),
            "it stops",
            120,
        )
        command.kill()
        agent.kill()
        command.communicate()
    project.run("delete", "pod", old["metadata"]["name"], "--grace-period", "0", "--no-wait")
    agent.start()
    wait_until(lambda: "1/1" in project.run("get", "deploy"), "the successor runs", 120)
    assert project.shell("head -1 /srv/data/log") == "row\n"


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_a_pod_whose_files_cannot_move_is_not_replaced(project: Project) -> None:
    project.deploy_like_an_earlier_release(1, volumes=["named:/wrong"])
    project.shell("echo row >/srv/data/log; echo other >/wrong/file")
    wait_until(lambda: "VOLUME" in project.why(), "the files are reported")
    (before,) = project.objects("pods")
    failed = project.try_deploy(1, volumes=["named:/srv/data"]).stderr
    assert "its claim has other files already" in failed
    assert "revision 1 is running" in failed
    assert [pod["metadata"]["uid"] for pod in project.objects("pods")] == [
        before["metadata"]["uid"]
    ]

    project.shell("rm /wrong/file")
    project.deploy(1, volumes=["named:/srv/data"])
    assert project.shell("cat /srv/data/log") == "row\nstop\n"


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_removal_and_a_failed_update_keep_the_files(project: Project) -> None:
    project.deploy_like_an_earlier_release(1)
    project.shell("echo row >/srv/data/log")
    assert "keeps its data" in project.cli("apps", "remove", project.name).stdout
    project.deploy(2)
    assert project.shell("cat /srv/data/log") == "row\nstop\n"

    project = Project(project.cluster, project.file.parent, f"{project.name}-2")
    project.deploy_like_an_earlier_release(1)
    project.shell("echo row >/srv/data/log")
    assert "revision 1 is running" in project.try_deploy(2, command=["false"]).stderr
    assert project.shell("cat /srv/data/log") == "row\nstop\n"
