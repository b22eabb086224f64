"""Shared secrets and Kubernetes Secrets, as two teams use them. Vault: `programs/`."""

from __future__ import annotations

import base64
import json
from typing import TYPE_CHECKING

import pytest
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.members import Member, Teams
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import wait_until
from tools.ports import free_port

from decube.client.routes import JOBS

if TYPE_CHECKING:
    from collections.abc import Iterator

SHOP = ("-n", "shop")
TOKEN = "Xq7Lm2Vb9Zr4Tn8Kc3Wd6Hs1"  # noqa: S105 - of this test


@pytest.fixture(scope="module")
def teams(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Teams]:
    directory = tmp_path_factory.mktemp("teams")
    settings = {
        "DECUBE_JOBS_VAULT_ADDRESS": f"http://127.0.0.1:{free_port()}",  # nothing listens there
        "DECUBE_JOBS_VAULT_TOKEN_FILE": str(directory / "vault-token"),
        "DECUBE_JOBS_VAULT_NAMESPACE_PATHS": "secret/{namespace}",
    }
    (directory / "vault-token").write_text("token\n")
    with Orchestrator(directory, "127.0.0.1", **settings) as node:
        node.ensure_started()
        teams, executor = Teams(node), ExecutorProcess(directory / "executor", node.rest_address)
        for namespace in ("shop", "bank"):
            apply(teams.ada, kind="Namespace", metadata={"name": namespace})
        grant = ("--label", "namespace.decube.io/shop=true")
        executor.start("--token", teams.executor_token(executor.name, *grant))
        try:
            yield teams
        finally:
            executor.stop()


def apply(member: Member, **fields: object) -> None:
    done = member.cli("apply", "-f", "-", typed=json.dumps({"apiVersion": "v1", **fields}))
    assert done.returncode == 0, done.stderr


def apply_secret(member: Member, namespace: str, name: str, **values: bytes) -> None:
    data = {key: base64.b64encode(value).decode() for key, value in values.items()}
    apply(member, kind="Secret", metadata={"name": name, "namespace": namespace}, data=data)


def job_with(name: str, script: str = "true", **secret: object) -> str:
    secrets = {"secrets": [{"name": "KEY", **secret}]}
    return json.dumps({"name": name, "command": ["sh", "-c", script], "env_vars": secrets})


def failure_of(member: Member, job: str) -> str:
    """Run a job that cannot start, and return the reason."""
    run = json.loads(member.jobs("run", job, "-o", "json"))
    path = f"/api/v1/runs/{run.get('run', run)['id']}"
    wait_until(lambda: member.call("GET", path)["run"]["state"] == "FAILED", "the run fails")
    return str(member.call("GET", path)["run"]["reason"])


def test_jobs_and_steps_share_a_secret_of_their_namespace(teams: Teams) -> None:
    sam = teams.sam
    teams.ada.jobs("shared-secrets", "set", "db", typed="global")
    teams.bea.jobs("shared-secrets", "set", "bank/db", typed="of the bank")
    sam.jobs("create", "-f", "-", *SHOP, typed=job_with("one", 'echo "${#KEY} $KEY"', shared="db"))
    assert "set it with `decube jobs shared-secrets set shop/db`" in failure_of(sam, "shop/one")

    assert (
        sam.jobs("shared-secrets", "set", "db", *SHOP, typed=TOKEN) == "shared-secret/shop/db set"
    )
    steps = [{"name": "own", "command": ["sh", "-c", 'wc -c <"$F"']}, {"name": "b", "job": "one"}]
    variables = {"secrets": [{"name": "F", "shared": "db", "as_file": True}]}
    sam.publish("flow", *SHOP, steps=steps, env_vars=variables)
    assert sam.jobs("run", "shop/one", "--wait") == "24 ***"
    sam.jobs("shared-secrets", "set", "db", *SHOP, typed=f"{TOKEN}-2")
    lines = sam.jobs("run", "shop/flow", "--wait").splitlines()
    assert {line.rpartition("26")[1:] for line in lines} >= {("26", ""), ("26", " ***")}

    assert sam.jobs("shared-secrets", "list", *SHOP, "-o", "name") == "shared-secret/shop/db"
    assert "set it there" in sam.jobs("secrets", "set", "shop/one", "KEY", typed="x", code=2)
    for options in (("-n", "bank"), ("-A",), ()):
        assert sam.cli("jobs", "shared-secrets", "list", *options).returncode != 0
    files = [file for file in teams.node.directory.rglob("*") if file.is_file()]
    stored = b"".join(file.read_bytes() for file in files if "executor" not in file.parts)
    assert (b"shared-secrets/shop/db" in stored, TOKEN.encode() in stored) == (True, False)
    sam.jobs("shared-secrets", "remove", "db", *SHOP)
    sam.jobs("shared-secrets", "remove", "db", *SHOP, code=3)


def test_a_kubeconfig_in_a_kubernetes_secret_arrives_as_a_file(teams: Teams) -> None:
    """Only whole lines were masked, so an error of kubectl showed the token."""
    sam, source = teams.sam, {"name": "access", "key": "config"}
    apply_secret(teams.ada, "bank", "access", config=b"of the bank")
    script = 'wc -c <"$KEY"; cut -d: -f2 "$KEY"'
    sam.jobs(
        "create", "-f", "-", *SHOP, typed=job_with("k", script, kubernetes=source, as_file=True)
    )
    assert failure_of(sam, "shop/k") == (
        "cannot get secret KEY from the Kubernetes Secret access: "
        "it does not exist in namespace shop"
    )
    apply_secret(teams.ada, "shop", "access", other=b"x")
    assert "it has no key 'config'" in failure_of(sam, "shop/k")
    apply_secret(teams.ada, "shop", "access", config=b"\xff")
    assert "not UTF-8" in failure_of(sam, "shop/k")
    apply_secret(teams.ada, "shop", "access", config=f"name: shop\ntoken: {TOKEN}\n".encode())
    runner = teams.add("eve", "edit", "shop")
    assert runner.jobs("run", "shop/k", "--wait").split() == ["43", "shop", "***"]
    listed = sam.jobs("secrets", "list", "shop/k").splitlines()[1]
    assert listed.split() == ["KEY", "yes", "Kubernetes", "Secret", "access", "-"]


def test_a_publisher_needs_the_right_to_read_each_secret(teams: Teams) -> None:
    paul, rbac = teams.add("paul"), "rbac.authorization.k8s.io"
    rules = [
        {"apiGroups": ["decube"], "resources": ["jobs"], "verbs": ["get", "create", "update"]},
        {"apiGroups": [""], "resources": ["secrets"], "verbs": ["get"], "resourceNames": ["his"]},
    ]
    common = {"apiVersion": f"{rbac}/v1", "metadata": {"name": "publisher", "namespace": "shop"}}
    apply(teams.ada, kind="Role", rules=rules, **common)
    role = {"apiGroup": rbac, "kind": "Role", "name": "publisher"}
    subjects = [{"kind": "User", "name": "paul"}]
    apply(teams.ada, kind="RoleBinding", roleRef=role, subjects=subjects, **common)
    his = job_with("his", kubernetes={"name": "his", "key": "k"})
    wait_until(
        lambda: paul.cli("jobs", "create", "-f", "-", *SHOP, typed=his).returncode == 0,
        "he may use his Secret",
    )
    for number, source in enumerate(
        (
            {"shared": "db"},
            {"kubernetes": {"name": "access", "key": "config"}},
            {"vault": {"path": "secret/shop/db", "key": "k"}},
        )
    ):
        job = job_with(f"theirs-{number}", **source)
        denied = paul.cli("jobs", "create", "-f", "-", *SHOP, typed=job)
        assert "env_vars.secrets.KEY comes from" in denied.stderr
        teams.sam.jobs("create", "-f", "-", *SHOP, typed=job)
        changed = job_with(f"theirs-{number}", "echo $KEY | rev", **source)
        assert "paul" in paul.jobs(
            "update", "-f", "-", *SHOP, typed=changed, code=denied.returncode
        )
    listed = teams.sam.call("GET", JOBS, query={"namespace": "shop"})["jobs"]
    assert "| rev" not in str(listed)


@pytest.mark.parametrize(
    ("source", "message"),
    [
        ({"shared": "bank/db"}, "without a namespace"),
        ({"kubernetes": {"name": "../bank/access", "key": "k"}}, "in the job's namespace"),
        ({"kubernetes": {"name": "access", "key": "k", "namespace": "bank"}}, "namespace"),
        ({"vault": {"path": "secret/bank/db", "key": "k"}}, "only below secret/shop"),
        ({"vault": {"path": "secret/shop-2/db", "key": "k"}}, "only below secret/shop"),
        ({"vault": {"path": "secret/shop/../bank/db", "key": "k"}}, "is not a path"),
        ({"vault": {"path": "secret/shop/%2e%2e/bank", "key": "k"}}, "is not a path"),
        ({"vault": {"path": "secret/shop/db", "key": "k", "address": "x"}}, "address"),
        ({"shared": "db", "vault": {"path": "secret/shop/db", "key": "k"}}, "only one of"),
    ],
)
def test_a_reference_cannot_leave_the_namespace(
    teams: Teams, source: dict[str, object], message: str
) -> None:
    job = job_with("outside", **source)
    assert message in teams.ada.jobs("create", "-f", "-", *SHOP, typed=job, code=2)


def test_an_unreachable_vault_fails_the_run(teams: Teams) -> None:
    job = job_with("down", vault={"path": "secret/shop/db", "key": "password"})
    teams.sam.jobs("create", "-f", "-", *SHOP, typed=job)
    assert "connection refused" in failure_of(teams.sam, "shop/down").lower()
    assert "global jobs may read no path" in teams.ada.jobs("create", "-f", "-", typed=job, code=2)
