"""`decube run`, `scale`, `rollout`, `wait`, `diff`, `drain` and `top` on a real server."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
import yaml
from tests.support.orchestrator.server import Orchestrator

from decube.kube.metadata import new_controller_reference
from decube.kube.workloads import REVISION_ANNOTATION

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.cli import InnerCli


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("orchestrator")) as server:
        server.ensure_started()
        with server.simulated_nodes(2):
            yield server


def printed(cli: InnerCli, *arguments: str) -> str:
    """Return the last line of a command that succeeds."""
    done = cli(*arguments)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()[-1]


def test_a_deployment_is_run_scaled_changed_and_restored(cli: InnerCli) -> None:
    web = "deployment.apps/web"
    assert printed(cli, "run", "example.org/web:1", "--replicas", "2") == f"{web} created"
    finished = f"{web}: all 2 pods are updated and available"
    assert printed(cli, "rollout", "status", "deploy/web") == finished
    assert printed(cli, "scale", "deploy", "web", "--replicas=3") == f"{web} scaled"
    available = "jsonpath={.status.availableReplicas}=3"
    assert printed(cli, "wait", "deploy/web", "--for", available).startswith(f"{web}: ")
    assert printed(cli, "rollout", "restart", "deploy/web") == f"{web} restarted"
    assert printed(cli, "rollout", "status", "deploy/web", "-o", "name") == web
    history = json.loads(cli("rollout", "history", "deploy/web", "-o", "json").stdout)
    assert [rollout["revision"] for rollout in history[web]] == [1, 2]
    undone = printed(cli, "rollout", "undo", "deploy/web")
    assert undone == f"{web} rolled back to revision 1"
    assert printed(cli, "rollout", "pause", "deploy/web") == f"{web} paused"
    for verb in ("undo", "restart"):
        rejected = cli("rollout", verb, "deploy/web")
        assert (rejected.returncode, "rollout resume" in rejected.stderr) == (2, True)
    assert printed(cli, "rollout", "resume", "deploy/web") == f"{web} resumed"
    assert printed(cli, "rollout", "undo", "deploy/web", "--to-revision=2").endswith("revision 2")


def test_differences_are_shown_and_set_the_exit_code(cli: InnerCli) -> None:
    text = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {day: %s}}"
    assert cli("diff", "-f", "-", typed=text % "monday").returncode == 1
    assert cli("apply", "-f", "-", typed=text % "monday").returncode == 0
    same = cli("diff", "-f", "-", typed=text % "monday")
    assert (same.returncode, same.stdout) == (0, "")
    changed = cli("diff", "-f", "-", typed=text % "friday")
    assert changed.returncode == 1
    assert {"-  day: monday", "+  day: friday"} <= set(changed.stdout.splitlines())


@pytest.mark.parametrize(
    ("typed", "code", "message"),
    [
        (("wait", "node/simulated-0", "--for", "condition=No", "--timeout", "1s"), 7, "describe"),
        (("wait", "node/simulated-0", "--for", "Ready"), 2, "condition=Ready"),
        (("rollout", "status", "pod/a"), 2, "deployments, daemonsets and statefulsets"),
        (("rollout", "undo", "deploy/none"), 3, "not found"),
        (("scale", "pod/a", "--replicas", "2"), 2, "cannot be scaled"),
        (("drain", "none"), 3, "not found"),
        (("run", "a", "-e", "b"), 2, "KEY=VALUE"),
    ],
)
@pytest.mark.role("cluster-admin")
def test_errors_name_the_next_step(
    cli: InnerCli, typed: tuple[str, ...], code: int, message: str
) -> None:
    done = cli(*typed)
    assert (done.returncode, message in done.stderr) == (code, True), done.stderr


def test_only_numbered_replica_sets_are_revisions(cli: InnerCli) -> None:
    """An annotation that is no number caused a traceback."""
    printed(cli, "run", "odd", "--replicas", "0")
    printed(cli, "rollout", "status", "deploy/odd")
    owner = json.loads(cli("get", "deploy/odd", "-o", "json").stdout)
    spec = {name: owner["spec"][name] for name in ("replicas", "selector", "template")}
    spec["template"]["spec"]["containers"][0]["image"] = "restored"
    metadata = {
        "name": "restored",
        "labels": {"app": "odd"},
        "annotations": {REVISION_ANNOTATION: "unknown"},
        "ownerReferences": [new_controller_reference(owner)],
    }
    manifest = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": metadata, "spec": spec}
    assert cli("apply", "-f", "-", typed=json.dumps(manifest)).returncode == 0
    assert "restored" not in cli("rollout", "history", "deploy/odd").stdout
    assert printed(cli, "rollout", "history", "deploy/odd").split()[:2] == ["1", "odd"]


@pytest.mark.parametrize("command", ["delete", "drain"])
@pytest.mark.role("cluster-admin")
def test_a_negative_grace_period_is_that_of_the_pod(cli: InnerCli, command: str) -> None:
    """Kubectl's default of -1 left a pod one second to terminate."""
    name = f"patient-{command}"
    pod = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name},
        "spec": {
            "nodeName": name,
            "terminationGracePeriodSeconds": 300,
            "tolerations": [{"operator": "Exists"}],
            "containers": [{"name": "a", "image": "a"}],
        },
    }
    node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}}
    assert cli("apply", "-f", "-", typed=yaml.safe_dump_all((node, pod))).returncode == 0
    arguments = ("pod", name, "--no-wait") if command == "delete" else (name, "--force")
    with cli.start(command, *arguments, "--grace-period=-1"):
        printed(cli, "wait", f"pod/{name}", "--for", "jsonpath={.metadata.deletionTimestamp}")
    deleted = json.loads(cli("get", "pod", name, "-o", "json").stdout)
    printed(cli, "delete", f"pod/{name}", f"node/{name}", "--grace-period=0")
    assert deleted["metadata"]["deletionGracePeriodSeconds"] == 300


def test_an_undo_restores_the_change_cause(cli: InnerCli) -> None:
    """The good revision got the cause of the bad one."""
    for cause in ("good", "bad"):
        labels, pod = {"app": "cause"}, {"containers": [{"name": "a", "image": cause}]}
        deployment = {
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": {"name": "cause", "annotations": {"kubernetes.io/change-cause": cause}},
            "spec": {
                "replicas": 0,
                "selector": {"matchLabels": labels},
                "template": {"metadata": {"labels": labels}, "spec": pod},
            },
        }
        assert cli("apply", "-f", "-", typed=json.dumps(deployment)).returncode == 0
        printed(cli, "rollout", "status", "deploy/cause")
    printed(cli, "rollout", "undo", "deploy/cause")
    printed(cli, "rollout", "status", "deploy/cause")
    assert printed(cli, "rollout", "history", "deploy/cause").split() == ["3", "good", "good"]
