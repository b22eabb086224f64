"""Commands that span the parts of a server: `apply` of jobs, `status`, and shared words."""

from __future__ import annotations

import json
import shutil
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import InnerCli
from tests.support.users import as_owner, laptop_beside, turn_on_access_control

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.orchestrator.server import Orchestrator

SETTINGS = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: settings}\n"
BACKUP = """\
name: backup
command: [echo, y, 1.10]
env_vars: {args: [{name: to, default: 1.10}]}
"""


@pytest.fixture(scope="module")
def server(server: Orchestrator) -> Orchestrator:
    """Turn access control on, without which only the owner can use jobs."""
    turn_on_access_control(server)
    return server


@pytest.mark.role("admin")
def test_jobs_and_manifests_of_a_directory_are_applied_compared_and_deleted(
    cli: InnerCli, tmp_path: Path
) -> None:
    (tmp_path / "a.yaml").write_text(f"{BACKUP}---\n{SETTINGS}", encoding="utf-16")
    (tmp_path / "b.json").write_text('{"jobs": [{"name": "report", "image_name": "report:1"}]}')
    files = ("-f", str(tmp_path))
    names = ["configmap/settings", "job/backup", "job/report"]
    planned = cli("apply", *files, "--dry-run").stdout
    assert planned.splitlines() == [f"{name} created (dry run)" for name in names]
    assert cli("jobs", "list", "-o", "name").stdout == ""
    assert cli("apply", *files).stdout.splitlines() == [f"{name} created" for name in names]
    stored = json.loads(cli("jobs", "describe", "backup", "-o", "json").stdout)
    assert stored["command"] == ["echo", "y", "1.10"]
    assert cli("apply", *files).stdout.splitlines() == [f"{name} unchanged" for name in names]
    assert cli("diff", *files).returncode == 0

    changed = BACKUP + "max_running: 1\n"
    compared = cli("diff", "-f", "-", typed=changed)
    assert compared.returncode == 1
    lines = [line for line in compared.stdout.splitlines()[2:] if line[0] in "+-"]
    assert lines == ["-max_running: 0", "+max_running: 1"]
    assert cli("apply", "-f", "-", typed=changed).stdout == "job/backup configured\n"

    assert json.loads(cli("delete", *files, "-o", "json").stdout) == {"deleted": names}
    assert cli("delete", "-f", "-", typed=BACKUP).returncode == 3
    assert cli("delete", *files, "--ignore-not-found").returncode == 0


@pytest.mark.parametrize("options", [[], ["--dry-run"]])
@pytest.mark.role("admin")
def test_an_invalid_job_is_named_and_stops_no_other(cli: InnerCli, options: list[str]) -> None:
    jobs = "- {name: bad, command: [a], priority: 999}\n- {name: good, command: [a]}\n"
    done = cli("apply", "-f", "-", "-o", "name", *options, typed=jobs)
    assert (done.returncode, done.stdout) == (2, "job/good\n")
    assert "standard input, job 1 (bad): priority" in done.stderr
    cli("jobs", "delete", "good")


def test_a_manifest_without_its_kind_is_not_taken_for_a_job(cli: InnerCli) -> None:
    done = cli("apply", "-f", "-", typed=f"{BACKUP}---\napiVersion: v1\nmetadata: {{name: a}}")
    assert done.returncode == 2
    assert "document 2: kind is missing" in done.stderr
    assert cli("jobs", "describe", "backup").returncode == 3


@pytest.mark.role("cluster-admin")
def test_status_shows_the_state_of_each_part(cli: InnerCli) -> None:
    node = "apiVersion: v1\nkind: Node\nmetadata: {name: silent}\n"
    assert cli("apply", "-f", "-", typed=node).returncode == 0
    assert cli("nodes", "list", "-o", "name").stdout == "node/silent\n"
    assert cli("snapshots", "create").returncode == 0
    done = cli("status")
    assert done.returncode == 0
    rows = {line[:16].strip(): line[16:] for line in done.stdout.splitlines()}
    assert rows["store"] == "embedded, engine disk"
    assert rows["nodes"] == "0 of 1 ready; not ready: silent"
    assert (rows["executors"], rows["TLS"]) == ("none", "off")
    assert rows["access control"] == "on"
    assert " ago, " in rows["last snapshot"]
    assert cli("delete", "node/silent").returncode == 0


@pytest.mark.role("cluster-admin")
def test_a_degraded_node_is_named_with_its_problem(cli: InnerCli) -> None:
    node = """{apiVersion: v1, kind: Node, metadata: {name: walled}, status: {conditions: [
        {type: NetworkDegraded, status: "True"}, {type: DNSDegraded, status: "False"},
        {type: Ready, status: "True"}]}}"""
    assert cli("apply", "-f", "-", typed=f"---\n{node}").returncode == 0
    assert " Ready,NetworkDegraded " in cli("nodes", "list").stdout
    assert " Ready " in cli("get", "nodes").stdout
    assert "1 of 1 ready; NetworkDegraded: walled\n" in cli("status").stdout
    assert cli("delete", "node/walled").returncode == 0


@pytest.mark.role("view")
def test_status_works_for_a_user_who_may_not_see_all_parts(cli: InnerCli) -> None:
    done = cli("status", "-o", "json")
    assert done.returncode == 0
    parts = json.loads(done.stdout)["parts"]
    assert "no permission" in parts["nodes"]["error"]
    assert parts["store"]["engine"] == "disk"


@pytest.mark.parametrize(
    ("command", "code", "pointer"),
    [
        ("pods list", 0, "get pods"),
        ("pods get web", 3, "get pods"),
        ("jobs list", 0, "get jobs"),
        ("jobs describe web", 3, "get jobs"),
        ("get jobs", 0, "jobs list"),
        ("describe job/web", 3, "jobs list"),
        ("delete job web", 3, "jobs list"),
        ("get runs", 3, "jobs runs"),
        ("jobs run nginx", 3, "run IMAGE"),
        ("run backup --wait", 2, "jobs run NAME"),
        ("jobs run nginx --replicas 2", 2, "run IMAGE"),
        ("jobs logs web", 2, "logs POD"),
        ("logs 1851234567890123456", 3, "jobs logs RUN"),
        ("leases list", 0, "kv lease list"),
        ("leases get leader", 3, "get leases -A"),
        ("get leases", 0, "leases list"),
        pytest.param(
            "nodes list", 0, "nodes token create", marks=pytest.mark.role("cluster-admin")
        ),
    ],
)
def test_a_word_with_another_meaning_points_to_it(
    cli: InnerCli, command: str, code: int, pointer: str
) -> None:
    done = cli(*command.split())
    assert done.returncode == code, done.stderr
    assert f"`decube {pointer}`" in done.stderr
    assert "decube" not in done.stdout


@pytest.mark.parametrize(
    ("command", "container"),
    [
        ("shop --image web:1", {"name": "shop", "image": "web:1"}),
        ("first sh -c date", {"name": "first", "args": ["sh", "-c", "date"]}),
        ("third --name=old -- -v", {"name": "old", "image": "third", "args": ["-v"]}),
        ("second -- --wait", {"name": "second", "args": ["--wait"]}),
    ],
)
def test_run_accepts_its_own_form_and_that_of_kubectl(
    cli: InnerCli, command: str, container: dict[str, object]
) -> None:
    """`run shop --image web:1` ran the image shop, with the arguments `--image web:1`."""
    pod = json.loads(cli("run", "-o", "json", *command.split()).stdout)
    assert container.items() <= pod["spec"]["containers"][0].items()
    assert cli("delete", "pod", pod["metadata"]["name"]).returncode == 0


def test_run_exposes_a_deployment_or_creates_nothing(cli: InnerCli) -> None:
    options = ("--replicas", "2", "--port", "80", "--expose")
    printed = cli("run", "site", *options).stdout
    service = json.loads(cli("get", "service", "site", "-o", "json").stdout)["spec"]
    assert printed.endswith(f"service/site created at {service['clusterIP']}\n")
    assert (service["selector"], service["ports"][0]["targetPort"]) == ({"app": "site"}, 80)
    assert cli("delete", "deployment", "site").returncode == 0
    assert "already exists" in cli("run", "site", *options).stderr
    assert "not found" in cli("get", "deployment", "site").stderr
    assert "needs --port" in cli("run", "other", "--expose").stderr


def test_health_finds_the_server_of_make_up(
    server: Orchestrator, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It only looked in the default data directory."""
    cli = InnerCli(reason="`health` is a probe on the server's machine")
    (tmp_path / ".decube").symlink_to(server.directory / "data")
    monkeypatch.chdir(tmp_path)
    assert cli("health").stdout == "healthy\n"
    assert cli("health", "--data-dir", str(tmp_path / "other")).returncode == 7


@pytest.mark.parametrize(
    ("typed", "reason"),
    [
        (("delete", "cm", ""), "it is empty"),
        (("delete", "-f", "-"), "name is empty"),
        (("drain", ""), "it is empty"),
        (("access", "delete", "clusterroles", ""), "it is empty"),
        (("jobs", "secrets", "set", "a", ""), "it is empty"),
        (("jobs", "secrets", "remove", "a", ""), "it is empty"),
        (("delete", "cm/"), "TYPE/NAME"),
        (("drain", "node/"), "TYPE/NAME"),
    ],
)
def test_an_empty_name_is_rejected(cli: InnerCli, typed: tuple[str, ...], reason: str) -> None:
    """It was the route of the collection, so all objects were deleted."""
    assert cli("apply", "-f", "-", typed=SETTINGS).returncode == 0
    done = cli(*typed, typed=SETTINGS.replace("settings", '""'))
    assert cli("delete", "cm/settings").returncode == 0
    assert (done.returncode, reason in done.stderr) == (2, True), done.stderr


def test_another_identity_in_kubeconfig_is_named(server: Orchestrator, tmp_path: Path) -> None:
    """`whoami` and `can-i` described the login, while `decube get` acted as the administrator."""
    owner = as_owner(server, reason="KUBECONFIG names the same identity only for the owner")
    ada, bob = (owner.succeed("access", "tokens", "create", user) for user in ("ada", "bob"))
    kubeconfig = str(shutil.copy(server.kubeconfig, tmp_path))
    assert owner.with_variables(KUBECONFIG=kubeconfig)("whoami").stderr == ""
    laptop = laptop_beside(server, tmp_path).with_variables(DECUBE_ADDRESS=server.rest_address)
    cli = laptop.with_variables(KUBECONFIG=kubeconfig)
    for typed in ("login", "whoami", "access can-i get pods"):
        done = cli(*typed.split(), typed=ada)
        assert f"you are decube-admin at https://{server.kubernetes_address}" in done.stderr
        assert "replaces" not in done.stderr
    cli.environment["KUBECONFIG"] = cli("kubeconfig", "-o", "name").stdout.strip()
    assert cli("whoami").stderr == ""
    warnings = cli("login", typed=bob).stderr
    assert "replaces the saved token of ada" in warnings
    assert "KUBECONFIG names no file" in warnings
    assert "DECUBE_TOKEN" in laptop.with_variables(DECUBE_TOKEN=ada)("login", typed=bob).stderr


@pytest.mark.role("cluster-admin")
def test_both_apis_can_change_and_delete_one_binding(cli: InnerCli, server: Orchestrator) -> None:
    """After `revoke`, `apply` found an unknown field; after `delete`, it was unreadable."""
    binding = {
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "ClusterRoleBinding",
        "metadata": {"name": "shared", "finalizers": ["example.com/keep"]},
        "roleRef": {"kind": "ClusterRole", "name": "view"},
        "subjects": [
            {"kind": "User", "name": "bob"},
            {"kind": "ServiceAccount", "name": "default", "namespace": "PLACEHOLDER"},
        ],
    }
    apply = "apply -f - --force-conflicts"
    for command in (
        apply,
        "access revoke view --user bob",
        apply,
        "access delete clusterrolebindings shared",
    ):
        done = cli(*command.split(), typed=json.dumps(binding))
        assert done.returncode == 0, (command, done.stderr)
    server.kubectl("patch", "clusterrolebinding/shared", '-p={"metadata": {"finalizers": null}}')
    assert cli("get", "clusterrolebinding/shared").returncode == 3


@pytest.mark.role("cluster-admin")
def test_can_i_agrees_with_the_authorization_of_requests(cli: InnerCli) -> None:
    """It left out the groups of service accounts, and applied `-n` to snapshots."""
    cli("access", "grant", "admin", "--group", "system:serviceaccounts:shop", "-n", "default")
    question = ("access", "can-i", "--as", "system:serviceaccount:shop:web", "-n", "default")
    assert cli(*question, "list", "pods").stdout.startswith("yes")
    assert cli(*question, "create", "snapshots").stdout.startswith("no")


@pytest.mark.parametrize("write", ["replace", "apply", "apply --server-side --force-conflicts"])
@pytest.mark.role("cluster-admin")
def test_a_binding_of_the_rest_api_can_be_written_back(
    server: Orchestrator, cli: InnerCli, write: str
) -> None:
    """Strict validation rejected the `updateTimestamp` that the API itself had sent."""
    user = f"user-{len(write)}"
    assert cli("access", "grant", "view", "--user", user, "-n", "default").returncode == 0
    listed = json.loads(server.kubectl("get", "rolebindings", "-o", "json"))["items"]
    (binding,) = (item for item in listed if user in str(item["subjects"]))
    name = binding["metadata"]["name"]
    assert "updateTimestamp" not in binding["metadata"]
    binding["metadata"]["labels"] = {"by": user}
    server.kubectl(*write.split(), "--validate=strict", "-f", "-", given=json.dumps(binding))
    assert name in server.kubectl("get", "rolebindings", "-l", f"by={user}")


@pytest.mark.role("cluster-admin")
def test_the_update_timestamp_of_a_role_is_no_difference(
    server: Orchestrator, cli: InnerCli
) -> None:
    role = "apiVersion: rbac.authorization.k8s.io/v1\nkind: ClusterRole\nmetadata: {name: same}\n"
    role += "rules: [{apiGroups: [''], resources: [pods], verbs: [get]}]\n"
    assert cli("access", "apply", "-f", "-", typed=role).returncode == 0
    assert cli("diff", "-f", "-", typed=role).returncode == 0
    assert server.kubectl("diff", "-f", "-", given=role) == ""
