"""Machines and computed choices at the start of a run, as a team uses them."""

from __future__ import annotations

import hashlib
import hmac
import json
import urllib.error
import urllib.request
from contextlib import ExitStack
from typing import TYPE_CHECKING, Any

import grpc
import pytest
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.runbooks import SHOP, Member, Shop
from tests.support.orchestrator.server import Orchestrator
from tests.support.pb.decube.jobs_pb2_grpc import DeCubeJobServiceStub
from tests.support.waiting import wait_until

from decube.client.routes import JOBS, RUNS, SCHEDULES, TRIGGERS
from decube.kit.errors import Conflict, Denied, Invalid
from decube.pb.decube import jobs_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Iterator

MACHINES = {"web1": "role=web zone=a", "web2": "role=web zone=b", "db": "role=db zone=a"}
CONFIG_MAPS = "/api/v1/namespaces/shop/configmaps"
EACH = {"name": "each", "command": ["true"], "fan_out": {}}


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    """Return a team with three executors. `other` is like `web1`, but does not serve the team."""
    directory = tmp_path_factory.mktemp("choices")
    with Orchestrator(directory, DECUBE_JOBS_PROCTOR_API="true") as node, ExitStack() as stack:
        node.ensure_started()
        shop = Shop(node)
        for name, labels in (*MACHINES.items(), ("other", MACHINES["web1"])):
            executor = ExecutorProcess(directory / name, node.rest_address)
            executor.name = name
            stack.callback(executor.close)
            token = ("--token", shop.ada.token)
            options = shop.executor_options(executor) if name in MACHINES else token
            executor.start(*options, *(f"--label={label}" for label in labels.split()))
        wait_until(lambda: shop.ada.call("GET", "/api/v1/executors")["count"] == 4, "executors")
        yield shop


def publish(member: Member, name: str, query: dict[str, str] = SHOP, **fields: object) -> None:
    job = {"name": name, **({} if "steps" in fields else {"command": ["true"]}), **fields}
    member.call("POST", JOBS, query=query, body=job)


def taking(**source: object) -> dict[str, Any]:
    """Return the fields of a job whose parameter `app` has computed choices."""
    return {"env_vars": {"args": [{"name": "app", "choices_from": source}]}}


def jobs(member: Member, *words: str, code: int = 0) -> str:
    """Run `decube jobs` in `shop`, and return its output, or its errors if it must fail."""
    done = member.cli("jobs", *words, "-n", "shop")
    assert done.returncode == code, done.stderr
    return " ".join((done.stderr if code else done.stdout).split())


def machines_used(shop: Shop, run_id: str) -> list[str]:
    run = shop.sam.wait(run_id)
    assert run["state"] == "SUCCEEDED", run["reason"]
    steps = shop.sam.call("GET", RUNS, query={"parent": run_id})["runs"]
    nested = (name for step in steps for name in machines_used(shop, step["id"]))
    return sorted(nested) if run["is_workflow"] else [run["executor"]]


def choices_of(member: Member, job: str) -> list[str] | str:
    (found,) = member.call("GET", f"{JOBS}/{job}/choices", query=SHOP)["parameters"]
    return found["error"] or list(found["choices"])


def deliver(shop: Shop, name: str, payload: object = None, **fields: object) -> dict[str, Any]:
    """Create a trigger, and return the response to a delivery."""
    secret, body = "s" * 32, json.dumps(payload or {}).encode()
    creation = {"name": name, "scheme": "github", "secret": secret, **fields}
    path = shop.sam.call("POST", TRIGGERS, query=SHOP, body=creation)["trigger"]["path"]
    signature = hmac.new(secret.encode(), body, hashlib.sha256).hexdigest()
    headers = {"Content-Type": "application/json", "X-Hub-Signature-256": f"sha256={signature}"}
    request = urllib.request.Request(f"http://{shop.node.rest_address}{path}", body, headers)
    try:
        response = urllib.request.urlopen(request)  # noqa: S310 - the test's server
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return dict(json.load(response))


def create_by_grpc(shop: Shop, request: pb.CreateRunRequest) -> pb.Run:
    metadata = (("authorization", f"Bearer {shop.sam.token}"),)
    with grpc.insecure_channel(shop.node.grpc_address) as channel:
        return DeCubeJobServiceStub(channel).CreateRun(request, metadata=metadata).run


def test_a_plain_job_runs_on_the_chosen_machine(shop: Shop) -> None:
    publish(shop.sam, "probe", requires={"role": "web"}, choose_machines={})
    assert jobs(shop.rita, "machines", "probe", "-o", "name") == "web1 web2"
    preview = jobs(shop.rita, "machines", "probe", "--machine-selector", "zone=a")
    assert preview == "NAME LABELS web1 role=web,runtime=process,zone=a"
    for option in ("--machine=web2", "--machine-selector=zone=b", "--machine-selector=zone!=a"):
        assert machines_used(shop, jobs(shop.rita, "run", "probe", option)) == ["web2"]
    choice = pb.MachineChoice(names=["web1"])
    run = create_by_grpc(shop, pb.CreateRunRequest(job="shop/probe", machines=choice))
    assert (run.machines, machines_used(shop, run.id)) == (choice, ["web1"])

    for option, error in (
        ("--machine=db", "'db' is not connected, or not allowed for job shop/probe"),
        ("--machine=other", "not allowed for job shop/probe: it can use web1, web2"),
        ("--machine=web1,web2", "runs once, on one machine"),
        ("--machine-selector=role=db", "no machine of job shop/probe matches 'role=db'"),
        ("--machine-selector=namespace.decube.io/shop", "no machine of job shop/probe matches"),
        ("--machine-selector= ", "is blank"),
    ):
        for command in ("run", "machines"):
            assert error in jobs(shop.rita, command, "probe", option, code=2)
    publish(shop.sam, "fixed")
    assert "allows no choice" in jobs(shop.rita, "run", "fixed", "--machine=db", code=2)


def test_whatever_starts_a_workflow_keeps_its_machines(shop: Shop) -> None:
    publish(shop.sam, "inner", steps=[EACH | {"requires": {"role": "web"}}])
    steps = [EACH, {"name": "nested", "job": "inner"}]
    publish(shop.sam, "roll", steps=steps, choose_machines={"required": True, "machines_max": 2})
    assert "required, at most 2" in jobs(shop.rita, "describe", "roll")
    for options, error in (
        ((), "needs a choice of machines"),
        (("--machine-selector=zone",), "3 machines match, but job shop/roll allows at most 2"),
        (("--machine=db",), "step each needs 1 of the chosen machines with role=web, but has 0"),
    ):
        assert error in jobs(shop.rita, "run", "roll", *options, code=2)

    choice, used = "--machine-selector=zone=a", ["db", "web1", "web1"]
    run = jobs(shop.rita, "run", "roll", choice)
    assert machines_used(shop, run) == used
    assert "machines: db, web1 (zone=a)" in jobs(shop.rita, "status", run)
    assert machines_used(shop, jobs(shop.rita, "retry", run)) == used

    schedule = ("schedule", "create", "nightly", "roll", "--cron", "0 0 29 2 *")
    assert "web3" in jobs(shop.sam, *schedule, "--machine=web3", code=2)
    jobs(shop.sam, *schedule, choice)
    shop.sam.call("PUT", f"{SCHEDULES}/nightly", query=SHOP, body={"overlap": "allow"})
    assert "machines zone=a" in jobs(shop.sam, "schedule", "describe", "nightly")
    assert machines_used(shop, jobs(shop.sam, "schedule", "trigger", "nightly")) == used
    started = deliver(shop, "push", job="roll", machines={"names": ["web2"]})
    assert machines_used(shop, started["run"]) == ["web2", "web2"]


def test_choices_follow_the_objects_whatever_starts_the_run(shop: Shop) -> None:
    for name, tier in (("cart", "web"), ("till", "web"), ("stock", "db")):
        metadata = {"name": name, "labels": {"tier": tier}}
        shop.create(CONFIG_MAPS, name, metadata=metadata, data={"owner": f"{tier}-team"})
    publish(shop.sam, "restart", **taking(kind="ConfigMap", selector="tier=web"))
    publish(shop.sam, "page", **taking(kind="cm", field="data.owner"))
    assert choices_of(shop.rita, "page") == ["web-team", "db-team"]
    assert "one of cart, till; from ConfigMap" in jobs(shop.rita, "describe", "restart")
    assert "(cart, till), not 'stock'" in jobs(shop.rita, "run", "restart", "app=stock", code=2)

    repeatable = ("run", "restart", "app=till", "--idempotency-key", "once")
    run = jobs(shop.rita, *repeatable)
    shop.sam.wait(run)
    jobs(shop.sam, "schedule", "create", "weekly", "restart", "app=till", "--cron", "0 0 29 2 *")
    publish(shop.sam, "outer", steps=[{"name": "call", "job": "restart"}], **taking(kind="cm"))
    assert shop.sam.wait(jobs(shop.sam, "run", "outer", "app=till"))["state"] == "SUCCEEDED"
    shop.sam.call("DELETE", f"/kubernetes{CONFIG_MAPS}/till")

    assert jobs(shop.rita, *repeatable) == run
    error, arguments = "(cart), not 'till'", {"app": "till"}
    assert error in jobs(shop.rita, "retry", run, code=2)
    assert error in jobs(shop.sam, "schedule", "trigger", "weekly", code=2)
    assert "(cart)" in str(
        deliver(shop, "hook", arguments, job="restart", from_payload={"app": "app"})
    )
    batch = {"runs": [{"job": "restart", "arguments": arguments}]}
    with pytest.raises(Invalid, match=r"\(cart\)"):
        shop.sam.call("POST", f"{RUNS}/batch", query=SHOP, body=batch)
    with pytest.raises(grpc.RpcError, match=r"\(cart\)"):
        create_by_grpc(shop, pb.CreateRunRequest(job="shop/restart", arguments=arguments))
    outer = shop.sam.wait(jobs(shop.sam, "run", "outer", "app=stock"))
    assert (outer["state"], "(cart), not 'stock'" in outer["reason"]) == ("FAILED", True)
    body = {"job": "restart", "arguments": {"app": "x"}, "idempotency_key": "once"}
    with pytest.raises(Conflict, match="other arguments"):
        shop.rita.call("POST", RUNS, query=SHOP, body=body)


def test_the_routes_of_proctor_check_the_choices_of_a_global_job(shop: Shop) -> None:
    publish(shop.ada, "visit", {}, **taking(kind="namespaces"))
    body = json.dumps({"name": "visit", "args": {"app": "bank"}}).encode()
    url, headers = f"http://{shop.node.rest_address}/jobs/execute", {"Access-Token": shop.ada.token}
    headers |= {"Content-Type": "application/json", "Authorization": f"Bearer {shop.ada.token}"}
    with pytest.raises(urllib.error.HTTPError) as rejected:
        urllib.request.urlopen(urllib.request.Request(url, body, headers))
    with rejected.value as response:
        assert "must be one of the namespaces (default," in response.read().decode()


@pytest.mark.parametrize(
    ("source", "error"),
    [
        ({"kind": "secrets", "field": "data.password"}, "only the names of Secrets"),
        ({"kind": "Secret", "field": "metadata.annotations.a"}, "only the names of Secrets"),
        ({"kind": "cm", "namespace": "bank"}, "can list only its own namespace"),
        ({"kind": "nodes"}, "are not in namespace shop"),
        ({"kind": "gadgets"}, "no kind 'gadgets'"),
        ({"kind": "cm", "field": "data[x"}, "is not a JSONPath"),
        ({"kind": "cm", "selector": "a in"}, "selector"),
        ({"kind": "cm", "job": "list"}, "give either a kind"),
        ({"job": "bank/list", "output": "ALL"}, "in the job's own namespace"),
        ({"job": "list"}, "is not the name of an output"),
    ],
)
def test_a_source_out_of_bounds_is_rejected(shop: Shop, source: dict[str, str], error: str) -> None:
    with pytest.raises(Invalid, match=error):
        publish(shop.sam, "rejected", **taking(**source))


def test_choices_show_only_what_the_publisher_or_the_account_may_read(shop: Shop) -> None:
    pia = shop.add("pia", {"jobs": ["create"]})
    with pytest.raises(Denied, match="pia may not list serviceaccounts in namespace shop"):
        wait_until(lambda: publish(pia, "who", **taking(kind="sa")), "the denial")
    shop.bind("view", "pia")
    publish(pia, "who", **taking(kind="sa"))
    assert "deployer" in choices_of(shop.rita, "who")
    bindings = "/kubernetes/apis/rbac.authorization.k8s.io/v1/namespaces/shop/rolebindings"
    shop.ada.call("DELETE", f"{bindings}/view-pia")
    wait_until(lambda: "publisher pia may not list" in choices_of(shop.rita, "who"), "no choices")
    assert "cannot be computed" in jobs(shop.rita, "run", "who", "app=deployer", code=2)

    publish(shop.sam, "as-default", service_account="default", **taking(kind="sa"))
    assert "ServiceAccount shop/default may not list" in choices_of(shop.rita, "as-default")
    publish(shop.sam, "as-deployer", service_account="deployer", **taking(kind="sa"))
    assert "deployer" in choices_of(shop.rita, "as-deployer")


def test_choices_come_from_the_latest_successful_run_of_another_job(shop: Shop) -> None:
    script = ["sh", "-c", 'echo "TAGS=$tags" >"$DECUBE_OUTPUTS"; [ "$tags" != bad ]']
    publish(
        shop.sam, "tags", command=script, outputs=["TAGS"], env_vars={"args": [{"name": "tags"}]}
    )
    publish(shop.sam, "ship", **taking(job="tags", output="TAGS"))
    assert "has no successful run" in jobs(shop.rita, "run", "ship", "app=1.10", code=2)
    for tags in ("1.9", '["1.10", 2]', "bad"):
        shop.sam.wait(jobs(shop.sam, "run", "tags", f"tags={tags}"))
    assert choices_of(shop.rita, "ship") == ["1.10", "2"]
    jobs(shop.rita, "run", "ship", "app=1.10")
    assert "not '1.9'" in jobs(shop.rita, "run", "ship", "app=1.9", code=2)

    publish(shop.sam, "fresh", **taking(job="tags", output="TAGS", max_age_seconds=1))
    wait_until(lambda: "is older than 1 s" in choices_of(shop.rita, "fresh"), "they have expired")


def test_an_executor_that_is_gone_is_known_until_it_is_removed(shop: Shop) -> None:
    sessions = "/api/v1/executors/gone/sessions"
    session = shop.ada.call("POST", sessions, body={"instance": "gone"})["session"]
    assert "is connected: stop it first" in shop.ada.cli("executor", "remove", "gone").stderr
    shop.ada.call("DELETE", f"{sessions}/{session}")

    def absent() -> str:
        return shop.ada.cli("executor", "list", "--absent", "-o", "name").stdout

    wait_until(lambda: "executor/gone" in absent(), "it is absent")
    assert shop.ada.cli("executor", "remove", "gone").stdout == "executor/gone deleted\n"
    wait_until(lambda: "executor/gone" not in absent(), "it is forgotten")
    assert shop.ada.cli("executor", "remove", "gone").returncode == 3
