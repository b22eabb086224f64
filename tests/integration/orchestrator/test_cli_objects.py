"""`decube get`, `apply`, `describe`, `events` and `delete` on a real server."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import wait_until

from decube.cli.orchestrator import apply
from decube.cli.orchestrator.wait import parse_condition
from decube.client.kubernetes.client import KubernetesClient
from decube.kit.errors import Denied

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator
    from pathlib import Path

    from tests.support.cli import InnerCli

WEB = """
apiVersion: v1
kind: ConfigMap
metadata:
  name: web
  labels: {since: 2026-01-01}
data:
  port: "80"
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers: [{name: web, image: "web:1", args: [-p, 22:22]}]
"""
WIDGETS = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: widgets, kind: Widget}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
---
{apiVersion: example.com/v1, kind: Widget, metadata: {name: a}}
"""
THINGS = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: things.example.com}
spec:
  group: example.com
  scope: Cluster
  names: {plural: things, kind: Thing}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.size}}
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("orchestrator")) as opened:
        opened.ensure_started()
        with opened.simulated_nodes(2):
            yield opened


def test_objects_are_applied_and_changed(cli: InnerCli) -> None:
    assert cli("apply", "-f", "-", typed=WEB).stdout.splitlines() == [
        "configmap/web created",
        "deployment.apps/web created",
    ]
    changed = WEB.replace("web:1", "web:2")
    assert cli("apply", "-f", "-", typed=changed).stdout.splitlines() == [
        "configmap/web unchanged",
        "deployment.apps/web configured",
    ]
    found = json.loads(cli("get", "deploy/web", "-o", "json").stdout)
    (container,) = found["spec"]["template"]["spec"]["containers"]
    assert (container["image"], container["args"]) == ("web:2", ["-p", "22:22"])


@pytest.mark.role("cluster-admin")
def test_a_custom_resource_may_follow_its_definition(cli: InnerCli) -> None:
    """The unknown kind rejected the whole file, so that a second attempt failed, too."""
    rejected = cli("apply", "-f", "-", typed=WIDGETS.replace("storage: true", "storage: false"))
    assert (rejected.returncode, rejected.stdout) == (2, "")
    assert "+kind: Widget" in cli("diff", "-f", "-", typed=WIDGETS).stdout
    for flags, result in ((["--dry-run"], "created (dry run)"), ([], "created"), ([], "unchanged")):
        applied = cli("apply", "-f", "-", *flags, typed=WIDGETS)
        assert applied.stdout.endswith(f"widget.example.com/a {result}\n"), applied.stderr
    assert cli("delete", "-f", "-", "--ignore-not-found", "--yes", typed=WIDGETS).returncode == 0


@pytest.mark.role("cluster-admin")
def test_an_object_is_gone_when_its_kind_is(server: Orchestrator, cli: InnerCli) -> None:
    """The wait for it failed, because the server no longer knew its resource."""
    manifests = WIDGETS + "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: last}}"

    def set_finalizers(*names: str) -> None:
        patch = json.dumps({"metadata": {"finalizers": names}})
        server.kubectl("patch", "widget/a", "--type=merge", "--patch", patch)

    def release_after_all_deletions() -> None:
        wait_until(lambda: "last" not in server.kubectl("get", "configmaps"), "all are deleted")
        set_finalizers()

    assert cli("apply", "-f", "-", typed=manifests).returncode == 0
    set_finalizers("example.com/hold")
    with ThreadPoolExecutor() as threads:
        released = threads.submit(release_after_all_deletions)
        deleted = cli("delete", "-f", "-", "--yes", typed=manifests)
        released.result()
    assert deleted.returncode == 0, deleted.stderr


def test_objects_are_shown_and_deleted(cli: InnerCli) -> None:
    assert cli("apply", "-f", "-", typed=WEB).returncode == 0
    listed = cli("get", "deploy,cm", "-o", "name").stdout.splitlines()
    assert {"deployment.apps/web", "configmap/web"} <= set(listed)
    table = cli("get", "deployments", "web").stdout.splitlines()
    assert table[0].split() == ["NAME", "READY", "UP-TO-DATE", "AVAILABLE", "AGE"]
    assert table[1].startswith("web ")
    deleted = cli("delete", "-f", "-", typed=WEB)
    assert deleted.stdout.splitlines() == ["configmap/web deleted", "deployment.apps/web deleted"]
    assert cli("get", "deploy/web").returncode == 3
    assert cli("delete", "deploy/web", "--ignore-not-found").returncode == 0


@pytest.mark.role("cluster-admin")
def test_a_namespace_can_be_written_before_or_after_the_command(cli: InnerCli) -> None:
    space = "{apiVersion: v1, kind: Namespace, metadata: {name: team}}"
    assert cli("apply", "-f", "-", typed=space).returncode == 0
    theirs = "{apiVersion: v1, kind: ConfigMap, metadata: {name: theirs}}"
    assert cli("-n", "team", "apply", "-f", "-", typed=theirs).returncode == 0
    for typed in (("-n", "team", "get", "cm"), ("get", "cm", "-n", "team"), ("get", "cm", "-A")):
        assert "theirs" in cli(*typed).stdout
    assert "theirs" not in cli("get", "cm").stdout
    assert cli("get", "nodes", "-A").stdout.startswith("NAME ")
    empty = cli("-n", "team", "get", "pods")
    assert (empty.returncode, empty.stdout) == (0, "")
    assert "there are no pods in the namespace team" in empty.stderr


def test_a_waiting_pod_is_explained(cli: InnerCli) -> None:
    pod = (
        "{apiVersion: v1, kind: Pod, metadata: {name: big}, spec: {containers: "
        "[{name: a, image: a, resources: {requests: {cpu: 900}}}]}}"
    )
    assert cli("apply", "-f", "-", typed=pod).returncode == 0
    wait_until(lambda: "2 Insufficient cpu" in cli("describe", "pod/big").stdout, "reason")
    events = ("events", "--for", "pod/big", "--type", "Warning")
    wait_until(lambda: "2 Insufficient cpu" in cli(*events).stdout, "an event")
    assert "event/" not in cli("get", "pods,events").stdout  # their first column is an age
    assert cli("delete", "pods", "--all").returncode == 2  # needs --yes without a terminal
    assert "pod/big deleted\n" in cli("delete", "pods", "--all", "--yes").stdout


def test_a_directory_is_applied_and_a_wrong_file_is_named(cli: InnerCli, tmp_path: Path) -> None:
    good = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "good"}}
    (tmp_path / "a.json").write_text(json.dumps(good), encoding="utf-16")
    (tmp_path / "b.yml").write_text(json.dumps({**good, "dta": {}}))
    (tmp_path / "notes.txt").write_text("{")
    done = cli("apply", "-f", str(tmp_path), "--dry-run")
    assert done.stdout == "configmap/good created (dry run)\n"
    assert done.returncode != 0
    assert f"{tmp_path / 'b.yml'}: configmap/good: " in done.stderr
    assert cli("get", "cm/good").returncode == 3


@pytest.mark.parametrize(
    ("typed", "code", "message"),
    [
        (("get", "depoy"), 3, "did you mean deploy?"),
        (("get",), 2, "name a resource type"),
        (("get", ","), 2, "name a resource type"),
        (("get", "pods", "a", "svc/b"), 2, '"pods" is not TYPE/NAME'),
        (("delete", "pods"), 2, "--all"),
        (("apply",), 2, "--file is required"),
        (("apply", "web.yaml"), 2, "`decube apply -f FILE`"),
        (("get", "pods", "--address", "127.0.0.1:1"), 7, "`decube up --orchestrator`"),
        (("edit", "web"), 2, "use kubectl edit"),
    ],
)
def test_errors_name_the_next_step(
    cli: InnerCli, typed: tuple[str, ...], code: int, message: str
) -> None:
    done = cli(*typed)
    assert (done.returncode, message in done.stderr) == (code, True), done.stderr


def test_the_hint_for_a_stopped_server_of_a_kubeconfig_names_the_orchestrator(
    cli: InnerCli, tmp_path: Path
) -> None:
    (tmp_path / "config").write_text(
        "current-context: a\ncontexts: [{name: a, context: {cluster: a}}]\n"
        "clusters: [{name: a, cluster: {server: 'http://127.0.0.1:1'}}]"
    )
    done = cli("get", "pods", "--kubeconfig", str(tmp_path / "config"))
    assert "`decube up --orchestrator`" in done.stderr


def test_the_hint_for_a_missing_namespace_is_to_create_it(cli: InnerCli) -> None:
    manifest = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a, namespace: absent}}"
    assert "create the namespace first" in cli("apply", "-f", "-", typed=manifest).stderr


def test_the_hint_for_logs_without_an_agent_points_to_the_node(
    cli: InnerCli, server: Orchestrator
) -> None:
    spec = "{nodeName: absent, containers: [{name: a, image: a}]}"
    pod = f"{{apiVersion: v1, kind: Pod, metadata: {{name: agentless}}, spec: {spec}}}"
    assert cli("apply", "-f", "-", typed=pod).returncode == 0
    assert "decube nodes list" in cli("logs", "agentless").stderr
    server.kubectl("delete", "pod", "agentless", "--force")


def test_fields_of_another_program_are_changed_only_with_force(
    cli: InnerCli, server: Orchestrator
) -> None:
    shared = "{apiVersion: v1, kind: ConfigMap, metadata: {name: shared}, data: {a: %s}}"
    server.kubectl("apply", "--server-side", "-f", "-", given=shared % "one")
    rejected = cli("apply", "-f", "-", typed=shared % "two")
    assert (rejected.returncode, "--force-conflicts" in rejected.stderr) == (5, True)
    forced = cli("apply", "-f", "-", "--force-conflicts", typed=shared % "two")
    assert forced.stdout == "configmap/shared configured\n"


def test_a_file_takes_over_from_kubectl_and_from_commands(
    cli: InnerCli, server: Orchestrator
) -> None:
    """Removed fields stayed, and `decube scale` was another program for `decube apply`."""
    first = WEB.replace("web", "taken").replace("args:", "ports: [{containerPort: 80}], args:")
    server.kubectl("apply", "-f", "-", given=first)
    assert cli("diff", "-f", "-", typed=first).stdout == ""
    assert cli("scale", "deploy/taken", "--replicas", "3").returncode == 0
    second = WEB.replace("web", "taken").replace("port:", "other:").replace(":1", ":2")
    assert "-  port:" in cli("diff", "-f", "-", typed=second).stdout
    applied = cli("apply", "-f", "-", typed=second)
    assert applied.returncode == 0, applied.stderr
    both = server.kubectl("get", "cm/taken", "deploy/taken", "-o", "json")
    settings, deployment = json.loads(both)["items"]
    (container,) = deployment["spec"]["template"]["spec"]["containers"]
    assert (settings["data"], deployment["spec"]["replicas"]) == ({"other": "80"}, 2)
    assert (container["image"], "ports" in container) == ("taken:2", False)
    assert "resourceVersion" not in str(settings["metadata"]["annotations"])
    assert server.kubectl("diff", "-f", "-", given=second) == ""
    server.kubectl("delete", "-f", "-", given=second)


def test_a_concurrent_write_is_no_difference(
    cli: InnerCli, server: Orchestrator, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A controller's write between the read and the apply appeared as a change of the file."""
    text = "{apiVersion: v1, kind: ConfigMap, metadata: {name: busy}, data: {a: old}}"
    assert cli("apply", "-f", "-", typed=text).returncode == 0
    read, annotations = apply.get_or_none, []

    async def read_before_a_write(api: KubernetesClient, path: str) -> object:
        current = await read(api, path)
        if annotations:
            server.kubectl("annotate", "cm/busy", annotations.pop())
        return current

    monkeypatch.setattr(apply, "get_or_none", read_before_a_write)
    annotations += ["a=1", "b=2"]
    diff = cli("diff", "-f", "-", typed=text)
    assert (diff.returncode, diff.stdout, diff.stderr) == (0, "", "")
    annotations += ["c=3"]
    assert "unchanged" in cli("apply", "--dry-run", "-f", "-", typed=text).stdout
    annotations += ["d=4"]
    assert cli("apply", "-f", "-", typed=text).stdout == "configmap/busy unchanged\n"
    assert not annotations

    annotations += [f"key{number}=5" for number in range(6)]
    assert "configmap/busy keeps changing" in cli("diff", "-f", "-", typed=text).stderr
    annotations += [f"key{number}=6" for number in range(6, 12)]
    changed = cli("apply", "-f", "-", typed=text.replace("old", "new"))
    assert changed.stdout == "configmap/busy configured\n"
    assert server.kubectl("get", "cm/busy", "-o", "jsonpath={.data.a}") == "new"


def test_an_object_that_is_deleted_during_an_apply_is_created_again(
    cli: InnerCli, server: Orchestrator, monkeypatch: pytest.MonkeyPatch
) -> None:
    text = "{apiVersion: v1, kind: ConfigMap, metadata: {name: deleted}}"
    assert cli("apply", "-f", "-", typed=text).returncode == 0
    read = apply.get_or_none

    async def read_before_a_deletion(api: KubernetesClient, path: str) -> object:
        current = await read(api, path)
        server.kubectl("delete", "cm/deleted", "--ignore-not-found")
        return current

    monkeypatch.setattr(apply, "get_or_none", read_before_a_deletion)
    applied = cli("apply", "-f", "-", typed=text)
    assert applied.returncode == 0, applied.stderr
    server.kubectl("get", "cm/deleted")


def test_changes_are_printed_while_they_happen(cli: InnerCli) -> None:
    text = "{apiVersion: v1, kind: ConfigMap, metadata: {name: watched}, data: {a: %s}}"
    assert cli("apply", "-f", "-", typed=text % "one").returncode == 0
    with cli.start("get", "cm/watched", "--watch", "-o", "name") as watching:
        assert watching.stdout is not None
        assert watching.stdout.readline() == "configmap/watched\n"
        assert cli("apply", "-f", "-", typed=text % "two").returncode == 0
        assert watching.stdout.readline() == "configmap/watched\n"


@pytest.mark.role("cluster-admin")
def test_types_and_names_are_completed(cli: InnerCli) -> None:
    for words, found in (
        (("get", "statef"), "statefulsets"),
        (("describe", "node/simulated-1"), "node/simulated-1"),
        (("drain", "simulated-0"), "simulated-0"),
        (("get", "pods", "-n", "kube-sy"), "kube-system"),
    ):
        assert cli("__complete", "words", *words).stdout == f"{found}\n"


def apply_thing(cli: InnerCli, name: str, fields: str) -> None:
    """Apply a cluster-scoped custom resource without a schema."""
    thing = f"{{apiVersion: example.com/v1, kind: Thing, metadata: {{name: {name}}}, {fields}}}"
    applied = cli("apply", "-f", "-", typed=f"{THINGS}---\n{thing}")
    assert applied.returncode == 0, applied.stderr


@pytest.mark.parametrize(
    ("status", "is_met"),
    [
        ("{conditions: [text, {reason: a}, {type: Ready, status: 'True'}]}", True),
        ("Ready", False),
        ("{conditions: {Ready: 'True'}}", False),
        ("{conditions: [{type: Ready, status: 'True', observedGeneration: 0}]}", False),
        ("{observedGeneration: 0, conditions: [{type: Ready, status: 'True'}]}", False),
        ("{observedGeneration: a1, conditions: [{type: Ready, status: 'True'}]}", True),
    ],
)
@pytest.mark.role("cluster-admin")
def test_a_condition_counts_if_it_is_readable_and_current(
    cli: InnerCli, status: str, *, is_met: bool
) -> None:
    """An unusual status caused a traceback, and a condition of an earlier spec ended the wait."""
    apply_thing(cli, "awaited", f"status: {status}")
    assert (
        parse_condition("condition=ready")[1](
            json.loads(cli("get", "thing/awaited", "-o", "json").stdout)
        )
        is is_met
    )


@pytest.mark.role("cluster-admin")
def test_a_custom_resource_selects_only_its_own_pods(cli: InnerCli) -> None:
    """A plain map of labels selected all pods, so that `exec` ran in a foreign one."""
    assert cli("run", "foreign").returncode == 0
    for spec, message in (
        ("{selector: {app: absent}}", "has no pods"),
        ("{selector: {pods: {app: absent}}}", "does not select pods"),
        ("text", "does not select pods"),
    ):
        apply_thing(cli, "selecting", f"spec: {spec}")
        assert message in cli("logs", "thing/selecting").stderr
    assert cli("delete", "pod/foreign", "--no-wait").returncode == 0


@pytest.mark.role("cluster-admin")
def test_a_cluster_scoped_resource_is_scaled(cli: InnerCli) -> None:
    """The request had a namespace."""
    apply_thing(cli, "sized", "spec: {size: 1}")
    assert cli("scale", "thing/sized", "--replicas", "2").stdout.endswith("/sized scaled\n")


@pytest.mark.role("cluster-admin")
def test_a_name_can_have_the_symbols_of_selectors(cli: InnerCli) -> None:
    """The names of roles can. `describe`, `events`, `wait` and `get -w` sent invalid selectors."""
    name = r"cn=a,ou=b\c"
    role = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role"}
    manifest = json.dumps({**role, "metadata": {"name": name}})
    assert cli("apply", "-f", "-", typed=manifest).returncode == 0
    for typed in (("describe",), ("wait", "--for", "create"), ("events", "--for")):
        done = cli(*typed, f"role/{name}")
        assert done.returncode == 0, done.stderr


@pytest.mark.role("cluster-admin")
def test_a_description_has_the_true_values(cli: InnerCli) -> None:
    """It counted base64's padding, dropped `false` and 0, and let a field replace the name."""
    apply_thing(cli, "described", "name: other, enabled: false, size: 0, spec: {}")
    lines = cli("describe", "thing/described").stdout.splitlines()
    assert lines[0] == "name: described"
    assert set(lines[-4:]) == {"enabled: false", "name: other", "size: 0", "events: none"}
    manifest = "{apiVersion: v1, kind: Secret, metadata: {name: short}, stringData: {a: b}}"
    assert cli("apply", "-f", "-", typed=manifest).returncode == 0
    assert "  a: 1 bytes" in cli("describe", "secret/short").stdout.splitlines()


@pytest.mark.role("cluster-admin")
def test_a_missing_permission_hides_nothing_else(
    server: Orchestrator, cli: InnerCli, tmp_path: Path
) -> None:
    """One forbidden list ended `get` and `describe`, and failed a `delete` that had succeeded."""
    rules = [
        {"apiGroups": [""], "resources": ["services"], "verbs": ["get", "list"]},
        {"apiGroups": [""], "resources": ["serviceaccounts"], "verbs": ["delete"]},
    ]
    rbac, named = {"apiVersion": "rbac.authorization.k8s.io/v1"}, {"metadata": {"name": "few"}}
    binding = {
        "roleRef": {"kind": "Role", "name": "few"},
        "subjects": [{"kind": "ServiceAccount", "name": "few"}],
    }
    account = {"apiVersion": "v1", "kind": "ServiceAccount"}
    items = [
        account | named,
        account | {"metadata": {"name": "unused"}},
        rbac | named | {"kind": "Role", "rules": rules},
        rbac | named | {"kind": "RoleBinding", **binding},
    ]
    assert cli("apply", "-f", "-", typed="\n---\n".join(map(json.dumps, items))).returncode == 0
    config = json.loads(server.kubeconfig.read_text())
    config["users"][0]["user"] = {"token": server.kubectl("create", "token", "few").strip()}
    (tmp_path / "config").write_text(json.dumps(config))
    as_user = ("--kubeconfig", str(tmp_path / "config"))
    wait_until(lambda: cli("get", "svc/kubernetes", *as_user).returncode == 0, "the role applies")
    for output in ("table", "name"):
        listed = cli("get", "secrets,svc", "-o", output, *as_user)
        assert (listed.returncode, "service/kubernetes" in listed.stdout) == (11, True)
    assert cli("get", "secrets", "-o", "json", *as_user).stdout == ""
    described = cli("describe", "svc/kubernetes", *as_user)
    assert (described.returncode, described.stdout.endswith("events: unknown\n")) == (0, True)
    assert "events is forbidden" in described.stderr
    assert cli("delete", "sa/unused", *as_user).returncode == 0


@pytest.mark.parametrize("output", ["table", "name"])
def test_an_old_object_is_watched_from_now(
    cli: InnerCli, monkeypatch: pytest.MonkeyPatch, output: str
) -> None:
    """The watch began at its last change, which the server forgets, as in a restart."""
    watch, versions = KubernetesClient.watch, []

    async def watch_once(*arguments: Any) -> AsyncIterator[object]:  # noqa: ANN401
        versions.append(arguments[3])
        if versions != [""]:
            raise Denied("the test is over")
        async with aclosing(watch(*arguments)) as batches:
            yield await anext(batches) or await anext(batches)

    monkeypatch.setattr(KubernetesClient, "watch", watch_once)
    assert cli("get", "svc/kubernetes", "-w", "-o", output).stdout.count("kubernetes") == 1
    assert [version == "" for version in versions] == [True, False]


def test_a_namespace_that_is_a_number_is_named(cli: InnerCli) -> None:
    """It caused a traceback."""
    manifest = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a, namespace: 2026}}"
    assert "metadata.namespace is not a string" in cli("apply", "-f", "-", typed=manifest).stderr
