"""Runs that act as a ServiceAccount: their kubeconfig, their token, and who may publish them."""

from __future__ import annotations

import json
import os
import shutil
import tempfile
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING

import httpx2
import pytest
from joserfc import jwt
from joserfc.jwk import KeySet
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.plain_http import NO_CAS
from tests.support.jobs.runbooks import (
    ACCOUNT,
    HOLD,
    LEAK,
    SHOP,
    Member,
    Shop,
    leaked_token,
    rejection_of,
    tools_on_path,
)
from tests.support.orchestrator.server import Orchestrator
from tests.support.tools import require
from tests.support.waiting import wait_until

from decube.client.routes import JOBS, OIDC_TOKENS, RUNS, SHARED_SECRETS, SIGNED_TOKENS, TOKENS
from decube.kit.errors import DecubeError, Denied, Invalid, NotFound

if TYPE_CHECKING:
    from collections.abc import Iterator

CONFIG_MAPS = "/kubernetes/api/v1/namespaces/shop/configmaps"


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    directory, tools = tmp_path_factory.mktemp("identity"), tools_on_path()
    with Orchestrator(directory, DECUBE_JOBS_PROCTOR_API="true") as node:
        node.ensure_started()
        shop, executor = Shop(node), ExecutorProcess(directory / "executor", node.rest_address)
        executor.start(*shop.executor_options(executor), environment=tools)
        try:
            yield shop
        finally:
            executor.close()


def test_kubectl_helm_and_decube_act_as_the_account_in_its_namespace(shop: Shop) -> None:
    script = """
        kubectl create configmap made --from-literal a=1
        kubectl auth can-i get pods -n default --quiet || echo no
        helm list --short
        decube get configmap made -o name
        decube jobs list -n shop -o name
        stat -c %a "$KUBECONFIG"
        echo "$DECUBE_TOKEN"; grep '"token"' "$KUBECONFIG" | tr -d ' '
    """
    shop.sam.publish("tools", script)
    assert shop.rita.output("tools").splitlines() == [
        *("configmap/made created", "no", "configmap/made", "job/shop/tools", "600"),
        *("***", '"token":"***"'),
    ]
    with pytest.raises(DecubeError, match="403"):
        shop.rita.call("GET", CONFIG_MAPS)


def test_a_token_ends_with_its_attempt_and_yields_no_other(shop: Shop, tmp_path: Path) -> None:
    file, address = tmp_path / "go", shop.node.rest_address
    script = f'{LEAK}; {HOLD}; rm "$file" "$file.token"; test -e "$file.last"'
    shop.sam.publish("twice", script, retries={"max": 1, "delay_seconds": 0})
    run_id = shop.rita.start("twice", file)
    first = Member(address, leaked_token(file))
    assert first.call("GET", CONFIG_MAPS)["kind"] == "ConfigMapList"
    for path, body in ((SIGNED_TOKENS, {}), (TOKENS, {"name": ACCOUNT})):
        with pytest.raises(Denied):
            first.call("POST", path, body=body)
    assert "of this cluster" in rejection_of(address, first.token.replace("_1_", "_2_"))

    file.touch()
    wait_until(lambda: shop.rita.run(run_id)["attempt"] == 2, "the second attempt")
    second = leaked_token(file)
    assert "is not in attempt 1 any more" in rejection_of(address, first.token)
    assert not rejection_of(address, second)

    (tmp_path / "go.last").touch()
    file.touch()
    assert shop.rita.wait(run_id)["state"] == "SUCCEEDED"
    assert f"its run {run_id} has ended" in rejection_of(address, second)
    with pytest.raises(DecubeError, match="401"):
        Member(address, second).call("GET", CONFIG_MAPS)
    for stored in filter(lambda path: path.is_file(), (shop.node.directory / "data").rglob("*")):
        if stored.stat().st_size < 1 << 27:
            assert second.encode() not in stored.read_bytes(), stored


def test_deleting_the_account_ends_its_tokens_for_good(shop: Shop, tmp_path: Path) -> None:
    accounts, file = "/api/v1/namespaces/shop/serviceaccounts", tmp_path / "go"
    shop.sam.publish("doomed", f"{LEAK}; {HOLD}", service_account="doomed")
    with pytest.raises(NotFound, match="kubectl create serviceaccount doomed -n shop"):
        shop.rita.start("doomed", file)
    shop.add_account("doomed")
    shop.rita.start("doomed", file)
    token = leaked_token(file)
    Member(shop.node.rest_address, token).call("GET", CONFIG_MAPS)
    shop.ada.call("DELETE", f"/kubernetes{accounts}/doomed")
    shop.create(accounts, "doomed")
    shop.ada.call("GET", f"/kubernetes{accounts}")  # A list waits for the watch cache.
    assert "shop/doomed was deleted" in rejection_of(shop.node.rest_address, token)
    file.touch()


def test_every_change_of_what_runs_needs_the_right_to_the_account(shop: Shop) -> None:
    writes = ["get", "create", "update", "delete"]
    eve = shop.add(
        "eve",
        {
            "jobs": writes,
            "jobs/secrets": writes,
            "sharedsecrets": writes,
            "runs": ["create", "get"],
        },
    )
    shop.sam.publish("guarded", "true", env_vars={"secrets": [{"name": "SCRIPT"}]})
    shop.sam.publish("sharing", "true", env_vars={"secrets": [{"name": "A", "shared": "script"}]})
    eve.call("PUT", f"{SHARED_SECRETS}/unused", query=SHOP, body={"value": "id"})
    path, plain = f"{JOBS}/guarded", {"command": ["id"]}
    step = {"name": "a", "command": ["id"], "service_account": "deployer"}
    call = {"name": "a", "job": "guarded"}
    moved = call | {"requires": {"owner": "eve"}}
    for method, route, body in (
        ("POST", JOBS, {"name": "own", **plain, "service_account": "deployer"}),
        ("POST", JOBS, {"name": "own", "steps": [step]}),
        ("POST", JOBS, {"name": "own", "steps": [moved]}),
        ("POST", JOBS, {"name": "own", "requires": {"owner": "eve"}, "steps": [call]}),
        ("POST", JOBS, {"name": "own", "workflow_timeout_seconds": 1, "steps": [call]}),
        ("PUT", path, {**plain, "service_account": "deployer"}),
        ("PUT", path, plain),
        ("PUT", f"{path}/secrets/SCRIPT", {"value": "id"}),
        ("DELETE", f"{path}/secrets/SCRIPT", None),
        ("PUT", f"{SHARED_SECRETS}/script", {"value": "id"}),
    ):
        with pytest.raises(Denied, match="create on serviceaccounts/token for deployer"):
            eve.call(method, route, query=SHOP, body=body)
    eve.publish("calls", service_account="", steps=[call])

    # A queued run must not get the secrets of another job with the same name.
    run_id = eve.start("guarded")
    eve.call("DELETE", path, query=SHOP)
    eve.publish("guarded", "true", service_account="", env_vars={"secrets": [{"name": "SCRIPT"}]})
    eve.call("PUT", f"{path}/secrets/SCRIPT", query=SHOP, body={"value": "id"})
    assert eve.wait(run_id)["state"] == "FAILED"


def test_a_step_cannot_alter_a_job_that_got_its_account_later(shop: Shop) -> None:
    """The right was checked only when the outer workflow was published."""
    mia = shop.add("mia", {"jobs": ["create", "update"], "runs": ["create"]})
    shop.sam.publish("reads", "true")
    make = {"name": "make", "command": ["sh", "-c", "touch $DECUBE_RESULTS/a"], "results": ["a"]}
    give = {"name": "give", "needs": ["make"], "job": "inner"}
    steps = [make, give | {"inputs": [{"step": "make", "file": "a"}]}]
    mia.publish("inner", service_account="", steps=[make])
    mia.publish("outer", service_account="", steps=steps)
    mia.publish("outermost", service_account="", steps=[{"name": "a", "job": "outer"}])
    mia.call("PUT", f"{JOBS}/inner", query=SHOP, body={"steps": [{"name": "a", "job": "reads"}]})
    for job in ("outer", "outermost"):
        with pytest.raises(Denied, match=r"shop/outer .* ServiceAccount shop/deployer"):
            mia.start(job)
    shop.sam.call("PUT", f"{JOBS}/outer", query=SHOP, body={"steps": steps})
    assert shop.sam.wait(mia.start("outermost"))["state"] == "SUCCEEDED"


def test_a_run_does_not_help_its_requester_around_an_approval(shop: Shop, tmp_path: Path) -> None:
    """What a run requested or approved counted only for its account."""
    rights = {"runs": ["create", "get"], "runs/approve": ["create"]}
    lee, file = shop.add("lee", rights, "leads"), tmp_path / "go"
    approval = {"groups": ["leads", "system:serviceaccounts:shop"]}
    shop.sam.publish("gated", steps=[{"name": "ask", "approval": approval}], max_running=0)
    shop.sam.publish("proxy", f"{LEAK}; {HOLD}")
    lee.start("proxy", file)
    proxy = Member(shop.node.rest_address, leaked_token(file))

    def approve(requester: Member, approver: Member) -> None:
        run_id = requester.start("gated")
        wait_until(lambda: shop.sam.run(run_id)["awaiting_approval"], "it awaits the approval")
        approver.call("POST", f"{RUNS}/{run_id}/steps/ask/approve", body={})

    try:
        for requester, approver in ((proxy, lee), (lee, proxy)):
            with pytest.raises(Denied, match="who did not request the run"):
                approve(requester, approver)
        approve(shop.rita, proxy)
    finally:
        file.touch()


@pytest.mark.requires("mounts")
def test_a_job_in_the_sandbox_of_its_team_has_its_account(shop: Shop) -> None:
    script = "id -un; kubectl auth whoami -o jsonpath={..username}"
    shop.sam.publish("confined", script, requires={"is": "confined"})
    # Unlike the directories of tests, every user can enter this one.
    with tempfile.TemporaryDirectory(dir="/var/lib") as name:
        (directory := Path(name)).chmod(0o755)
        shutil.copy(require("kubectl"), directory)
        with closing(ExecutorProcess(directory / "executor", shop.node.rest_address)) as executor:
            options = *shop.executor_options(executor, isolates=True), "--label", "is=confined"
            executor.start(*options, environment={"PATH": f"{name}:{os.environ['PATH']}"})
            assert shop.rita.output("confined").splitlines() == ["job-shop", ACCOUNT]


def test_proctors_routes_need_that_right_too(shop: Shop) -> None:
    job = {"name": "global", "command": ["true"], "env_vars": {"secrets": [{"name": "KEY"}]}}
    with pytest.raises(Invalid, match="write NAMESPACE/NAME"):
        shop.ada.call("POST", JOBS, body=job | {"service_account": "deployer"})
    shop.ada.call("POST", JOBS, body=job | {"service_account": "shop/deployer"})
    rules = [{"apiGroups": ["decube"], "resources": ["jobs", "jobs/secrets"], "verbs": ["*"]}]
    shop.create("/apis/rbac.authorization.k8s.io/v1/clusterroles", "publisher", rules=rules)
    pat = shop.add("pat")
    assert shop.ada.cli("access", "grant", "publisher", "--user", "pat").returncode == 0
    for route, body in (
        ("/jobs/metadata", [{"name": "global", "image_name": "other"}]),
        ("/jobs/secrets", {"job_name": "global", "secrets": {"KEY": "x"}}),
    ):
        url, headers = f"http://{shop.node.rest_address}{route}", {"Access-Token": pat.token}
        response = httpx2.post(url, json=body, headers=headers, verify=NO_CAS)
        assert (response.status_code, "serviceaccounts/token" in response.text) == (403, True)
    assert not shop.ada.call("GET", f"{JOBS}/global")["job"]["image_name"]


def test_each_step_has_the_account_of_the_job_that_contains_its_command(shop: Shop) -> None:
    shop.add_account("other")
    report = 'echo "USER=$(test -z "$KUBECONFIG" || kubectl auth whoami -o jsonpath={..username})"'
    task = {"command": ["sh", "-ec", f'{report} >"$DECUBE_OUTPUTS"'], "outputs": ["USER"]}
    shop.sam.publish("plain", service_account="", **task)
    steps = [
        {"name": "default", **task},
        {"name": "other", **task, "service_account": "other"},
        {"name": "none", **task, "service_account": ""},
        {"name": "job", "job": "plain"},
    ]
    shop.sam.publish("steps", steps=steps)
    run = shop.sam.wait(shop.rita.start("steps"))
    assert run["state"] == "SUCCEEDED", run["reason"]
    children = shop.sam.call("GET", RUNS, query={"parent": run["id"]})["runs"]
    assert {child["step"]: child["outputs"]["USER"] for child in children} == {
        "default": ACCOUNT,
        "other": "system:serviceaccount:shop:other",
        "none": "",
        "job": "",
    }


def test_history_and_audit_log_name_the_run_its_requester_and_its_approver(shop: Shop) -> None:
    ann = shop.add("ann", {"runs": ["get"], "runs/approve": ["create"]}, "leads")
    change = "decube scale deployment/web --replicas 3; decube delete configmap old"
    steps = [
        {"name": "ask", "approval": {"groups": ["leads"]}},
        {"name": "change", "needs": ["ask"], "command": ["sh", "-ec", change]},
    ]
    shop.node.kubectl("create", "deployment", "web", "--image=a", "-n", "shop")
    shop.create("/api/v1/namespaces/shop/configmaps", "old")
    shop.sam.publish("scale", steps=steps)
    run_id = shop.rita.start("scale")
    wait_until(lambda: shop.rita.run(run_id)["awaiting_approval"], "it awaits the approval")
    ann.call("POST", f"{RUNS}/{run_id}/steps/ask/approve", body={})
    assert shop.rita.wait(run_id)["state"] == "SUCCEEDED"
    shop.create("/api/v1/namespaces/shop/configmaps", "later")

    (step,) = shop.sam.call("GET", RUNS, query={"parent": run_id})["runs"]
    run = {"id": step["id"], "job": "shop/scale", "requester": "rita", "approvers": ["ann"]}
    run |= {"workflow": run_id, "step": "change"}
    timeline = json.loads(shop.sam.cli("history", "-n", "shop", "-o", "json").stdout)
    assert [
        (entry["name"], entry["type"], entry.get("run")) for entry in timeline["items"][:4]
    ] == [
        ("later", "Created", None),
        ("old", "Deleted", run),
        ("web", "Updated", run),
        ("old", "Created", None),
    ]
    shown = shop.sam.cli("history", "deployment/web", "-n", "shop").stdout
    assert f"(step change of run {run_id}), requested by rita, approved by ann\n" in shown

    def audited() -> list[dict[str, list[str]]]:
        lines = (shop.node.directory / "data" / "audit.log").read_text().splitlines()
        entries = (json.loads(line) for line in lines if '"deployments/scale"' in line)
        return [entry["user_extra"] for entry in entries if entry["user"] == ACCOUNT]

    wait_until(audited, "the audit log has the change")
    assert audited()[-1] == {
        "decube.io/run": [step["id"]],
        "decube.io/job": ["shop/scale"],
        "decube.io/workflow-run": [run_id],
        "decube.io/step": ["change"],
        "decube.io/requester": ["rita"],
        "decube.io/approvers": ["ann"],
    }


def test_an_oidc_token_is_verified_by_the_published_keys_and_opens_no_api(shop: Shop) -> None:
    ask = 'decube jobs oidc-token "$file" >"$DECUBE_RESULTS/jwt"'
    shop.sam.publish("oidc", ask, results=["jwt"])
    address = shop.node.rest_address
    keys = KeySet.import_key_set(shop.node.get_from_rest_port("/oidc/jwks").json())
    discovery = shop.node.get_from_rest_port("/oidc/.well-known/openid-configuration").json()
    for audience in ("decube", "https://kubernetes.default.svc.cluster.local"):
        body = {"job": "oidc", "arguments": {"file": audience}}
        run_id = shop.rita.call("POST", RUNS, query=SHOP, body=body)["run"]["id"]
        assert shop.rita.wait(run_id)["state"] == "SUCCEEDED"
        with shop.sam.rest.download(f"{RUNS}/{run_id}/files/jwt") as (_, chunks):
            token = b"".join(chunks).decode().strip()
        claims = jwt.decode(token, keys, ["ES256"]).claims
        assert (
            claims.items()
            >= {
                "iss": discovery["issuer"],
                "sub": "serviceaccount:shop:deployer:job:shop/oidc",
                "aud": audience,
                "exp": claims["iat"] + 300,
                "namespace": "shop",
                "job": "shop/oidc",
                "run": run_id,
                "requester": "rita",
            }.items()
        )
        assert rejection_of(address, token)
        with pytest.raises(DecubeError, match="401"):
            Member(address, token).call("GET", CONFIG_MAPS)
    with pytest.raises(Invalid, match="only a run gets an OIDC token"):
        shop.ada.call("POST", OIDC_TOKENS, body={"audience": "vault"})


def test_logs_and_outputs_mask_an_oidc_token(shop: Shop) -> None:
    script = 'jwt=$(decube jobs oidc-token vault); echo "A=$jwt ok" | tee "$DECUBE_OUTPUTS"'
    shop.sam.publish("careless", script, outputs=["A"])
    run = shop.rita.wait(shop.rita.start("careless"))
    assert run["outputs"] == {"A": "*** ok"}
    assert shop.rita.cli("jobs", "logs", run["id"]).stdout == "A=*** ok\n"
