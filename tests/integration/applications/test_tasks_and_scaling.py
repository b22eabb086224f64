"""Scheduled tasks, `decube apps scale` and `restart`, and the role `deploy`, on simulated nodes."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.server import Orchestrator
from tests.support.tools import require
from tests.support.users import logged_in
from tests.support.waiting import wait_until

from decube.applications.names import labels_of, new_object
from decube.kit.errors import Denied, status_codes_for_error
from decube.kube.docker.pods import awaits_restart

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.cli import InnerCli

NAMESPACES = ("tasks", "scaled", "pipeline")
DENIED = status_codes_for_error(Denied("")).exit_code
WEB = "services: {web: {image: 'web:%s', healthcheck: {test: 'true', interval: 1s}, %s}}"
TASK = "x-decube: {tasks: {clean: {schedule: '%s', time_zone: %s, command: clean $$HOME}}}"
NIGHTLY = TASK % ("0 3 1 1 *", "Europe/Berlin")
BY_HAND = """
apiVersion: v1
kind: Secret
metadata: {name: of-an-old-revision, namespace: scaled, labels: {decube.io/application: scaled}}
immutable: true
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: by-hand, namespace: scaled}
spec:
  schedule: "@yearly"
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: Never
          containers: [{name: a, image: a, envFrom: [{secretRef: {name: of-an-old-revision}}]}]
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("server")) as running:
        running.ensure_started()
        for name in NAMESPACES:
            running.kubectl("create", "namespace", name)
        with running.simulated_nodes(1):
            running.wait_until_pods_are_scheduled()
            yield running


class Project:
    """A project's directory, and a developer who works in it."""

    def __init__(
        self, server: Orchestrator, directory: Path, name: str, role: str = "edit"
    ) -> None:
        self.server, self.name, self.file = server, name, directory / "compose.yaml"
        path = str(require("decube-compose").parent)
        self.cli: InnerCli = logged_in(server, role, name).with_variables(PATH=path)

    def deploy(self, version: int, keys: str) -> tuple[int, str]:
        self.file.write_text(f"name: {self.name}\n" + WEB % (version, keys))
        done = self.cli("deploy")
        return done.returncode, done.stderr

    def objects(self, kinds: str) -> list[dict[str, Any]]:
        listed = self.cli.succeed("get", kinds, "-n", self.name, "-o", "json")
        return list(json.loads(listed)["items"])


@pytest.fixture(autouse=True)
def _in_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def test_a_task_follows_the_revisions_of_its_application(
    server: Orchestrator, tmp_path: Path
) -> None:
    project = Project(server, tmp_path, "tasks")

    def containers() -> list[tuple[str, list[str]]]:
        templates = (obj["spec"]["jobTemplate"] for obj in project.objects("cronjobs"))
        found = (job["spec"]["template"]["spec"]["containers"][0] for job in templates)
        return [(container["image"], container["args"]) for container in found]

    for wrong, text in (
        (("61 3 * * *", "UTC"), "above maximum"),
        (("@daily", "Mars"), "zone Mars"),
    ):
        code, errors = project.deploy(1, TASK % wrong)
        assert (bool(code), text in errors) == (True, True), errors
    assert not project.objects("deployments")

    assert project.deploy(1, NIGHTLY)[0] == 0
    assert project.deploy(2, NIGHTLY)[0] == 0
    assert containers() == [("web:2", ["clean", "$HOME"])]
    project.cli.succeed("apps", "rollback")
    assert containers() == [("web:1", ["clean", "$HOME"])]
    project.cli.succeed("apps", "remove")
    wait_until(lambda: not containers(), "the task is removed")


def test_deployments_keep_a_scale_until_the_file_has_another(
    server: Orchestrator, tmp_path: Path
) -> None:
    project = Project(server, tmp_path, "scaled")

    def replicas() -> int:
        return int(project.objects("deployments")[0]["spec"]["replicas"])

    project.cli.succeed("apply", "-f", "-", typed=BY_HAND)
    assert project.deploy(1, "")[0] == 0
    # A deployment once deleted the Secret of a hand-written CronJob.
    project.cli.succeed("get", "secret", "of-an-old-revision", "-n", "scaled")
    assert "all 3 pods are" in project.cli.succeed("apps", "scale", "web=3")
    assert "has no service db" in project.cli("apps", "scale", "web=5", "db=1").stderr
    assert "deployment/web unchanged" in project.cli.succeed("deploy", "--dry-run")
    check_replicas_restart_in_turn(project)
    assert "stays at 3" in project.deploy(2, "")[1]
    assert replicas() == 3
    assert "is scaled from 3 to 2" in project.deploy(2, "scale: 2")[1]
    assert project.deploy(2, "")[0] == 0
    assert replicas() == 1

    before = {pod["metadata"]["uid"] for pod in project.objects("pods")}
    project.cli.succeed("apps", "restart", "web")
    staying = [pod for pod in project.objects("pods") if "deletionTimestamp" not in pod["metadata"]]
    assert [pod["metadata"]["uid"] in before for pod in staying] == [False]


def check_replicas_restart_in_turn(project: Project) -> None:
    """Check `--keep-files` with three replicas. Simulated nodes have no containers to restart."""
    assert "has no container" in project.cli("apps", "restart", "--keep-files").stderr
    kubectl = partial(project.server.kubectl, "-n", project.name)

    def report_container(pod: str, container: str) -> None:
        path = "/status/containerStatuses/0/containerID"
        patch = json.dumps([{"op": "add", "path": path, "value": f"containerd://{container}"}])
        kubectl("patch", pod, "--subresource=status", "--type=json", "-p", patch)

    def asked() -> list[str]:
        pods = json.loads(kubectl("get", "pods", "-o", "json"))["items"]
        return [f"pod/{pod['metadata']['name']}" for pod in pods if awaits_restart(pod)]

    def restart_as_a_node() -> None:
        for _ in range(3):
            wait_until(asked, "a replica is asked to restart")
            [pod] = asked()
            report_container(pod, "second")

    for pod in kubectl("get", "pods", "-o", "name").split():
        report_container(pod, "first")
    with ThreadPoolExecutor() as pool:
        node = pool.submit(restart_as_a_node)
        project.cli.succeed("apps", "restart", "--keep-files")
        node.result()
    assert not asked()


def test_the_role_deploy_needs_no_right_to_secrets(server: Orchestrator, tmp_path: Path) -> None:
    project = Project(server, tmp_path, "pipeline", "deploy")
    cli, keys = project.cli, "volumes: [/data], environment: {KEY: %s}, " + NIGHTLY
    code, errors = project.deploy(1, keys % "first")
    assert code == 0, errors
    assert "created" not in cli.succeed("deploy", "--dry-run")
    assert project.deploy(1, keys % "second")[0] == 0
    assert cli.succeed("apps", "rollback").startswith("revision 3 ")
    assert "on the simulated node" in cli("apps", "logs").stderr

    for arguments in (
        ("get", "secrets", "-n", "pipeline"),
        ("apps", "exec", "web", "--no-stdin", "--", "true"),
        ("apps", "remove", "--volumes", "--yes"),
    ):
        done = cli(*arguments)
        assert done.returncode == DENIED, (arguments, done.stderr)
    assert json.loads(cli.succeed("apps", "status", "-o", "json"))["revision"] == 3

    route, user = "/decube/v1/deployments/pipeline/pipeline", "--as=deploy-pipeline-user"

    def visible_keys() -> set[str]:
        listed = json.loads(server.kubectl("get", "--raw", f"{route}/secrets/list", user))
        return {key for secret in listed["items"] for key in secret.get("data", ())}

    assert not visible_keys()
    cli.succeed("deploy", "--domain", "web:80=shop.internal", "--no-wait")
    wait_until(visible_keys, "the certificate is issued")
    assert visible_keys() == {"tls.crt"}
    token = new_object("Secret", "token-0123456789", labels_of("pipeline"), data={}, immutable=True)
    request = json.dumps({"objects": [token | {"type": "kubernetes.io/service-account-token"}]})
    response = server.kubectl("create", "--raw", route, "-f-", user, given=request, is_ok=False)
    assert "needs the right to patch Secrets" in response
