"""The quotas of a namespace for jobs, and its deletion."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.jobs.git_host import GitHost
from tests.support.jobs.members import Member
from tests.support.jobs.shared_cluster import SharedCluster, shared_cluster
from tests.support.waiting import wait_until

from decube.kit.errors import NotFound
from decube.kube.quantities import parse_quantity

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

FILE_PARAMETER = {"name": "input", "type": "file"}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SharedCluster]:
    with shared_cluster(tmp_path_factory.mktemp("lifecycle")) as running:
        yield running


def usage_of(cluster: SharedCluster, namespace: str, resource: str) -> str:
    quota = json.loads(cluster.cli("get", "resourcequota", "team", "-n", namespace, "-o", "json"))
    return str(quota["status"]["used"][f"decube.io/{resource}"])


def bytes_of(cluster: SharedCluster, namespace: str) -> int:
    return parse_quantity(usage_of(cluster, namespace, "job-bytes")).value


def test_excess_runs_wait_and_workflows_need_no_room_of_their_own(cluster: SharedCluster) -> None:
    cluster.cli("teams", "apply", "busy", "--active-runs", "1")
    cluster.start_executor("--namespace", "busy")
    cluster.publish("busy/blocks", "sleep 600")
    step = {"command": ["true"]}
    cluster.publish("busy/inner", steps=[{"name": "a", **step}, {"name": "b", **step}])
    cluster.publish("busy/outer", steps=[{"name": "a", "job": "inner"}, {"name": "b", **step}])
    cluster.cli("jobs", "run", "busy/outer", "--wait")

    first, second = (cluster.cli("jobs", "run", "busy/blocks") for _ in range(2))
    cluster.wait_for(first, "RUNNING")
    assert cluster.run(second)["state"] == "PENDING"
    assert "quota decube.io/active-runs" in cluster.run(second)["reason"]
    cluster.cli("teams", "apply", "busy", "--active-runs", "2")
    cluster.wait_for(second, "RUNNING")
    wait_until(lambda: usage_of(cluster, "busy", "active-runs") == "2", "the status has the usage")


def test_stored_bytes_are_limited(cluster: SharedCluster, tmp_path: Path) -> None:
    cluster.cli("teams", "apply", "full", "--job-bytes", "100Ki", "--active-runs", "1")
    cluster.start_executor("--namespace", "full")
    script = f"yes | head -c 500000; until [ -e {cluster.directory}/go ]; do sleep 0.05; done"
    cluster.publish("full/talks", script, env_vars={"args": [FILE_PARAMETER]})
    (tmp_path / "large").write_bytes(bytes(200_000))
    upload = ("--upload", f"input={tmp_path / 'large'}")
    assert "decube.io/job-bytes" in cluster.cli("jobs", "run", "full/talks", *upload, is_ok=False)

    first = cluster.cli("jobs", "run", "full/talks")
    cluster.wait_for(first, "RUNNING")
    second = cluster.cli("jobs", "run", "full/talks")
    wait_until(lambda: "job-bytes" in cluster.run(second)["reason"], "the quota is used up")
    assert len(cluster.cli("jobs", "logs", first)) < 110_000
    assert "would exceed its quota" in cluster.publish("full/more", "true", is_ok=False)
    (cluster.directory / "go").touch()
    cluster.wait_for(first, "SUCCEEDED")
    assert cluster.run(second)["state"] == "PENDING"
    cluster.cli("teams", "apply", "full", "--job-bytes", "1Mi")
    cluster.wait_for(second, "SUCCEEDED")


def test_a_team_frees_its_own_bytes(cluster: SharedCluster, tmp_path: Path) -> None:
    for name in ("tidy", "tidy-2"):
        cluster.cli("teams", "apply", name, "--job-bytes", "100Ki")
        cluster.start_executor("--namespace", name)
    cluster.publish("tidy-2/job", "echo stays")
    script = "yes tidy | head -c 30000 | tee $DECUBE_RESULTS/file"
    variables = {"args": [FILE_PARAMETER], "secrets": [{"name": "KEY"}]}
    cluster.publish("tidy/job", script, env_vars={"args": [FILE_PARAMETER]}, results=["file"])
    cluster.publish("tidy/waits", "wc -c <$input", env_vars=variables)
    (tmp_path / "needed").write_text("needed")
    (tmp_path / "used").write_bytes(bytes(30_000))
    waiting = cluster.cli("jobs", "run", "tidy/waits", "--upload", f"input={tmp_path}/needed")
    done = cluster.cli("jobs", "run", "tidy/job", "--upload", f"input={tmp_path}/used")
    other = cluster.cli("jobs", "run", "tidy-2/job")
    for run in (done, other):
        cluster.wait_for(run, "SUCCEEDED")
    wait_until(lambda: bytes_of(cluster, "tidy") > 90_000, "it is measured")

    set_key = ("jobs", "secrets", "set", "tidy/waits", "KEY")
    larger = json.dumps({"name": "tidy/job", "command": ["echo", "x" * 20_000]})
    assert "jobs prune" in cluster.cli(*set_key, typed="x" * 20_000, is_ok=False)
    assert "jobs prune" in cluster.cli("jobs", "update", "-f", "-", typed=larger, is_ok=False)

    prune = ("jobs", "prune", "-n", "tidy", "--yes", "-o", "json", "--older-than")
    assert "--older-than" in cluster.cli(*prune, "7", is_ok=False)
    assert json.loads(cluster.cli(*prune, "7d")) == {"runs": 0, "uploads": 0}
    assert json.loads(cluster.cli(*prune, "0")) == {"runs": 1, "uploads": 1}
    assert cluster.run(done)["state"] == "SUCCEEDED"
    assert "was removed" in cluster.cli("jobs", "logs", done, is_ok=False)
    assert not stored_files_with(cluster, "tidy\ntidy")
    assert cluster.cli("jobs", "logs", other) == "stays"
    wait_until(lambda: bytes_of(cluster, "tidy") < 10_000, "the room is back")
    cluster.cli(*set_key, typed="x" * 20_000)
    cluster.wait_for(waiting, "SUCCEEDED")


def test_a_command_for_a_namespace_changes_no_global_job_by_accident(
    cluster: SharedCluster, tmp_path: Path
) -> None:
    """`apply -n staging` replaced the job of `apply -n production`."""
    (file := tmp_path / "job.yaml").write_text("name: plain\ncommand: [ls]\n")
    for command in ("apply", "diff", "delete"):
        errors = cluster.cli(command, "-n", "shop", "-f", str(file), is_ok=False)
        assert "job plain has no namespace, so it is global" in errors
        assert "write `namespace: shop`" in errors
    file.write_text('name: plain\nnamespace: ""\ncommand: [ls]\n')
    assert cluster.cli("apply", "-n", "shop", "-f", str(file)) == "job/plain created"
    file.write_text("name: plain\nnamespace: bank\ncommand: [ls]\n")
    errors = cluster.cli("apply", "-n", "shop", "-f", str(file), is_ok=False)
    assert "has the namespace bank, but --namespace is shop" in errors


def stored_files_with(cluster: SharedCluster, text: str) -> list[Path]:
    files = (cluster.node.directory / "data").glob("job-*/*/*")
    return [file for file in files if file.is_file() and text.encode() in file.read_bytes()]


def test_a_new_namespace_inherits_nothing_even_after_a_crash(
    cluster: SharedCluster, tmp_path: Path
) -> None:
    assert "does not exist" in cluster.publish("old/job", "true", is_ok=False)
    for name in ("old", "old-2"):
        cluster.cli("teams", "apply", name)
        cluster.start_executor("--namespace", name)
    shared_token = cluster.token("both", "--namespace", "old", "--namespace", "old-2")
    variables = {"secrets": [{"name": "KEY"}], "args": [FILE_PARAMETER]}
    script = "echo of-the-old-team | tee $DECUBE_RESULTS/file"
    cluster.publish("old/job", script, env_vars=variables, results=["file"])
    cluster.cli("jobs", "secrets", "set", "old/job", "KEY", typed="secret-value")
    cluster.cli("jobs", "shared-secrets", "set", "old/token", typed="secret-value")
    cluster.cli("jobs", "schedule", "create", "old/nightly", "job", "--cron", "0 3 * * *")
    cluster.cli("jobs", "triggers", "create", "old/hook", "job")
    cluster.publish("old-2/job", "echo of-the-neighbour")
    (tmp_path / "input").write_text("input of-the-old-team")
    finished = cluster.cli("jobs", "run", "old/job", "--upload", f"input={tmp_path / 'input'}")
    kept = cluster.cli("jobs", "run", "old-2/job")
    # It takes its time to stop, so that the deletion is under way when the server is killed.
    slow = f"trap '' TERM; until [ -e {cluster.directory}/end ]; do sleep 0.05; done"
    cluster.publish("old/slow", steps=[{"name": "a", "command": ["sh", "-c", f"echo up; {slow}"]}])
    active = cluster.cli("jobs", "run", "old/slow")
    wait_until(lambda: "up" in cluster.cli("jobs", "logs", active), "the step runs")
    wait_until(lambda: len(stored_files_with(cluster, "of-the-old-team")) == 3, "all is stored")
    wait_until(lambda: stored_files_with(cluster, "of-the-neighbour"), "the other log is stored")

    cluster.cli("delete", "namespace", "old", "--no-wait")
    assert "being deleted" in cluster.publish("old/late", "true", is_ok=False)
    wait_until(lambda: "runs.decube" in cluster.cli("get", "ns", "old", "-o", "json"), "it waits")
    cluster.node.kill()
    (cluster.directory / "end").touch()
    cluster.node.ensure_started()
    wait_until(lambda: "old " not in cluster.cli("get", "namespaces"), "the namespace is gone")

    cluster.cli("teams", "apply", "old")
    for command in ("list", "runs", "schedule list", "triggers list", "shared-secrets list"):
        assert cluster.cli("jobs", *command.split(), "-n", "old", "-o", "name") == ""
    for run in (finished, active):
        with pytest.raises(NotFound):
            cluster.run(run)
    assert not stored_files_with(cluster, "of-the-old-team")
    assert cluster.cli("jobs", "logs", kept) == "of-the-neighbour"
    tokens = json.loads(cluster.cli("access", "tokens", "list", "-o", "json"))["tokens"]
    assert 'namespace.decube.io/old"' not in json.dumps(tokens)
    (shared,) = (token for token in tokens if token["id"] in shared_token)
    assert shared["labels"] == {"namespace.decube.io/old-2": "true"}


def test_a_team_runs_scripts_from_git_until_its_namespace_is_deleted(
    cluster: SharedCluster, tmp_path: Path
) -> None:
    cluster.cli("teams", "apply", "ops")
    cluster.start_executor("--namespace", "ops")
    job = "name: hello\ncommand: [./hello.sh]\nservice_account: default\n"
    script = "#!/bin/sh\necho written > file; cat file\n"
    with GitHost(tmp_path) as host:
        host.commit({"hello.yaml": job, "hello.sh": script})
        cluster.cli("jobs", "sources", "add", "ops/git", host.url)
        assert cluster.cli("jobs", "run", "ops/hello", "--wait") == "written"
        cluster.cli("delete", "namespace", "ops")
        assert "does not exist" in cluster.cli(
            "jobs", "sources", "add", "ops/git", host.url, is_ok=False
        )
    for command in ("list", "sources list"):
        assert cluster.cli("jobs", *command.split(), "-n", "ops", "-o", "name") == ""


@pytest.mark.parametrize(
    ("namespace", "field", "cause"),
    [
        ("account", "service_account: default", "runs as ServiceAccount account/default"),
        ("secret", "env_vars: {secrets: [{name: KEY, shared: db}]}", "env_vars.secrets.KEY"),
    ],
)
def test_new_scripts_need_the_rights_that_their_job_needs(
    cluster: SharedCluster, tmp_path: Path, namespace: str, field: str, cause: str
) -> None:
    cluster.cli("teams", "apply", namespace)
    rule = {"apiGroups": ["*"], "resources": ["jobs", "jobsources"], "verbs": ["*"]}
    metadata, group = {"name": "git", "namespace": namespace}, "rbac.authorization.k8s.io"
    common = {"apiVersion": f"{group}/v1", "metadata": metadata}
    binding = {
        "roleRef": {"apiGroup": group, "kind": "Role", "name": "git"},
        "subjects": [{"apiGroup": group, "kind": "User", "name": "tom"}],
    }
    for fields in ({"kind": "Role", "rules": [rule]}, {"kind": "RoleBinding", **binding}):
        cluster.cli("apply", "-f", "-", typed=json.dumps(common | fields))
    tom = Member(cluster.node, cluster.cli("access", "tokens", "create", "tom"))
    with GitHost(tmp_path) as host:
        first = host.commit({"a.yaml": f"name: a\ncommand: [./a.sh]\n{field}", "a.sh": "true"})
        cluster.cli("jobs", "sources", "add", f"{namespace}/git", host.url)
        host.commit({"a.sh": "env"})
        assert cause in tom.jobs("sources", "update", f"{namespace}/git", code=1)
        assert first in cluster.cli("jobs", "describe", f"{namespace}/a")
