"""`decube run`, `scale`, `rollout`, `wait`, `diff`, `drain` and `top` on a real server."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
import yaml
from tests.support.cli import InnerCli
from tests.support.orchestrator.server import Orchestrator

from decube.cli.orchestrator import drain
from decube.client.kubernetes.client import KubernetesClient
from decube.kit.errors import Exhausted, Unavailable
from decube.kube.kinds import PODS
from decube.kube.metadata import new_controller_reference
from decube.kube.workloads import REVISION_ANNOTATION

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture(scope="module")
def cli(tmp_path_factory: pytest.TempPathFactory) -> Iterator[InnerCli]:
    with Orchestrator(tmp_path_factory.mktemp("orchestrator")) as server:
        server.ensure_started()
        with server.simulated_nodes(2):
            yield InnerCli({"DECUBE_ADDRESS": server.rest_address})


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
    assert printed(cli, "rollout", "undo", "deploy/web", "--to-revision=2").endswith("revision 2")
    deferred = cli("rollout", "restart", "deploy/web")
    assert (deferred.returncode, "rollout resume" in deferred.stderr) == (0, True)
    assert printed(cli, "rollout", "resume", "deploy/web") == f"{web} resumed"


@pytest.mark.parametrize(("name", "changes", "revision"), [("kept", "", 1), ("changed", "3", 2)])
def test_a_paused_deployment_returns_to_the_revision_before_its_template(
    cli: InnerCli, name: str, changes: str, revision: int
) -> None:
    """It first skipped the running revision after a change, and then needed `--to-revision`."""

    def apply(tag: str) -> None:
        labels = {"app": name}
        pod = {"containers": [{"name": "a", "image": f"example.org/web:{tag}"}]}
        template = {"metadata": {"labels": labels}, "spec": pod}
        spec = {"replicas": 0, "selector": {"matchLabels": labels}, "template": template}
        obj = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}}
        assert cli("apply", "-f", "-", typed=json.dumps({**obj, "spec": spec})).returncode == 0

    for tag in "12":
        apply(tag)
        printed(cli, "rollout", "status", f"deploy/{name}")
    printed(cli, "rollout", "pause", f"deploy/{name}")
    for tag in changes:
        apply(tag)
    undone = cli("rollout", "undo", f"deploy/{name}", "-o", "json")
    assert f"example.org/web:{revision}" in undone.stdout
    assert f"template of revision {revision}" in undone.stderr
    printed(cli, "delete", f"deploy/{name}")


def test_a_node_is_drained_only_with_the_options_that_its_pods_need(cli: InnerCli) -> None:
    printed(cli, "run", "alone")
    printed(cli, "wait", "pod/alone", "--for", "condition=Ready")
    node = json.loads(cli("get", "pod/alone", "-o", "json").stdout)["spec"]["nodeName"]
    rejected = cli("drain", node)
    assert (rejected.returncode, "--force for alone" in rejected.stderr) == (2, True)
    assert "SchedulingDisabled" not in cli("get", "node", node).stdout
    drained = cli("drain", node, "--force", "-o", "json")
    assert "default/alone" in json.loads(drained.stdout)["evicted"]
    assert "SchedulingDisabled" in cli("get", "node", node).stdout
    assert printed(cli, "drain", node, "--undo") == f"node/{node} accepts pods again"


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


def test_a_protected_pod_does_not_hold_up_the_others(
    cli: InnerCli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No pod after it was evicted, and the drain failed if it was replaced meanwhile."""
    pod = (
        "{apiVersion: v1, kind: Pod, metadata: {name: %s, labels: {id: %s}}, "
        "spec: {nodeName: simulated-%d, containers: [{name: a, image: a}]}}"
    )
    budget = (
        "{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: held}, "
        "spec: {minAvailable: 1, selector: {matchLabels: {id: held}}}}"
    )
    manifests = "\n---\n".join((pod % ("a", "held", 0), pod % ("b", "free", 0), budget))
    assert cli("apply", "-f", "-", typed=manifests).returncode == 0
    printed(cli, "wait", "pod/a", "--for", "condition=Ready")
    printed(cli, "wait", "pdb/held", "--for", "jsonpath={.status.currentHealthy}=1")
    call = KubernetesClient.call

    async def replace_after_b(
        api: KubernetesClient, method: str, path: str, *rest: object, **options: str
    ) -> object:
        response = await call(api, method, path, *rest, **options)
        if path.endswith("/b/eviction"):
            await api.delete(PODS, "default", "a", {"gracePeriodSeconds": 0})
            await api.create(PODS, "default", yaml.safe_load(pod % ("a", "new", 1)))
        return response

    monkeypatch.setattr(KubernetesClient, "call", replace_after_b)
    monkeypatch.setattr(drain, "_RETRY_S", 0.01)
    assert "is drained" in printed(cli, "drain", "simulated-0", "--force", "--timeout", "10s")
    printed(cli, "drain", "simulated-0", "--undo")


def test_a_drain_waits_for_a_budget_across_an_outage(
    cli: InnerCli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It ended with `cannot reach` when the server restarted."""
    printed(cli, "run", "patient")
    printed(cli, "wait", "pod/patient", "--for", "condition=Ready")
    node = json.loads(cli("get", "pod/patient", "-o", "json").stdout)["spec"]["nodeName"]
    call, errors = KubernetesClient.call, [Unavailable("cannot reach"), Exhausted("the budget")]

    async def fail_at_first(
        api: KubernetesClient, method: str, path: str, *rest: object, **options: str
    ) -> object:
        if path.endswith("/patient/eviction") and errors:
            raise errors.pop()
        return await call(api, method, path, *rest, **options)

    monkeypatch.setattr(KubernetesClient, "call", fail_at_first)
    monkeypatch.setattr(drain, "_RETRY_S", 0.01)
    done = cli("drain", node, "--force")
    printed(cli, "drain", f"nodes/{node}", "--undo")
    assert (done.returncode, "pod default/patient evicted" in done.stdout) == (0, True), done.stderr


def test_a_drain_reports_a_pod_that_the_server_cannot_evict(
    cli: InnerCli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After its first attempt, it took the status 500 for an outage."""
    printed(cli, "run", "twice")
    printed(cli, "wait", "pod/twice", "--for", "condition=Ready")
    pod = json.loads(cli("get", "pod/twice", "-o", "json").stdout)
    spec = {"selector": {"matchLabels": pod["metadata"]["labels"]}}
    for name in ("first", "second"):
        budget = {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "spec": spec}
        manifest = json.dumps(budget | {"metadata": {"name": name}})
        assert cli("apply", "-f", "-", typed=manifest).returncode == 0
    call, errors = KubernetesClient.call, [Exhausted("the budget")]

    async def wait_at_first(
        api: KubernetesClient, method: str, path: str, *rest: object, **options: str
    ) -> object:
        if path.endswith("/twice/eviction") and errors:
            raise errors.pop()
        return await call(api, method, path, *rest, **options)

    monkeypatch.setattr(KubernetesClient, "call", wait_at_first)
    monkeypatch.setattr(drain, "_RETRY_S", 0.01)
    done = cli("drain", pod["spec"]["nodeName"], "--force", "--timeout", "30s")
    printed(cli, "drain", pod["spec"]["nodeName"], "--undo")
    printed(cli, "delete", "pdb/first", "pdb/second", "pod/twice")
    assert "pod default/twice cannot be evicted: This pod has more than one" in done.stderr
    assert (done.returncode, "trying again" in done.stderr) == (1, False)


@pytest.mark.parametrize("command", ["delete", "drain"])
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
