"""Jobs and runs as read-only resources of the Kubernetes API, with kubectl and `decube get`."""

from __future__ import annotations

import json
import urllib.request
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.jobs.runbooks import SHOP, Shop
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import wait_until

from decube.client.routes import ACCESS, JOBS, RUNS
from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from collections.abc import Iterator

GROUP = "/kubernetes/apis/jobs.decube.io/v1"
IN_SHOP = f"{GROUP}/namespaces/shop"
HIDDEN = "pw-that-stays-hidden"
UNKNOWN_RUN = "1851234567890123456"


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    """Return a cluster without executors, so runs wait until they are cancelled."""
    with Orchestrator(tmp_path_factory.mktemp("kubectl-get")) as node:
        node.ensure_started()
        shop = Shop(node)
        shop.create("/api/v1/namespaces", "bank")
        job = {"name": "deploy", "command": ["true"], "description": "Ships\nit"}
        job |= {"labels": {"tier": "web"}}  # type: ignore[dict-item]
        variables = {"args": [{"name": "version"}, {"name": "password", "secret": True}]}
        run = {"job": "deploy", "arguments": {"version": "1.10", "password": HIDDEN}}
        for query in (SHOP, {"namespace": "bank"}, {}):
            shop.ada.call("POST", JOBS, query=query, body=job | {"env_vars": variables})
            shop.ada.call("POST", RUNS, query=query, body=run)
        yield shop


def rows(table: str) -> list[list[str]]:
    return [line.split() for line in table.splitlines()]


def test_kubectl_shows_tables_objects_and_their_schema(shop: Shop) -> None:
    kubectl = shop.node.kubectl
    head, *jobs = rows(kubectl("get", "jobdefinitions", "-A", "-l", "tier=web", "--chunk-size=1"))
    assert head == ["NAMESPACE", "NAME", "STEPS", "PARAMETERS", "AGE", "DESCRIPTION"]
    assert [job[:4] + job[5:] for job in jobs] == [
        [namespace, "deploy", "0", "version,password", "Ships", "it"]
        for namespace in ("bank", "shop")
    ]
    head, run = rows(kubectl("get", "jobruns", "-n", "bank"))
    assert head == ["NAME", "JOB", "STATE", "USER", "DURATION", "AGE"]
    assert run[1:4] == ["deploy", "PENDING", "ada"]
    text = kubectl("get", "jobrun", run[0], "-n", "bank", "-o", "yaml")
    assert 'version: "1.10"' in text
    assert "password" not in text
    assert "NotFound" in kubectl("get", "jobrun", run[0], "-n", "shop", is_ok=False)
    names = kubectl("get", "globaljobdefinitions,globaljobruns", "-o", "name").split()
    assert [name.partition(".")[0] for name in names] == ["globaljobdefinition", "globaljobrun"]
    assert "retry policy" in kubectl("explain", "jobdefinition.spec.retries")
    assert not kubectl("get", "jobs", "-A")


def test_decube_get_shows_them_and_export_leaves_them_out(shop: Shop) -> None:
    assert rows(shop.sam.cli("get", "jobdefinitions", "-n", "shop").stdout)[1][0] == "deploy"
    assert "PENDING" in shop.sam.cli("get", "jobruns", "-n", "shop", "-l", "tier=web").stdout
    exported = shop.ada.cli("export", "-n", "shop")
    assert "ServiceAccount" in exported.stdout, exported.stderr
    assert "jobs.decube.io" not in exported.stdout + exported.stderr


def test_a_write_names_the_command(shop: Shop) -> None:
    def error_of(*arguments: str, given: str = "") -> str:
        return shop.node.kubectl(*arguments, "-n", "shop", given=given, is_ok=False)

    assert "`decube jobs delete shop/deploy`" in error_of("delete", "jobdefinition", "deploy")
    assert "`decube jobs update -f FILE`" in error_of("label", "jobdefinition", "deploy", "a=b")
    run = {"apiVersion": "jobs.decube.io/v1", "kind": "JobRun", "metadata": {"name": "a"}}
    assert "`decube jobs run JOB`" in error_of("apply", "-f", "-", given=json.dumps(run))


def test_the_roles_of_the_api_of_jobs_apply(shop: Shop) -> None:
    for path in ("jobruns", "globaljobruns", "globaljobdefinitions", "namespaces/bank/jobruns"):
        with pytest.raises(DecubeError, match="403"):
            shop.sam.call("GET", f"{GROUP}/{path}")
    can_i = ("auth", "can-i", "list", "jobruns", "-n", "shop")
    assert shop.node.kubectl(*can_i, "--as", "sam").strip() == "yes"

    rule = {"apiGroups": ["decube"], "resources": ["runs"], "verbs": ["get", "list"]}
    roles = "/apis/rbac.authorization.k8s.io/v1/namespaces/shop/roles"
    shop.create(roles, "one", rules=[rule | {"resourceNames": ["deploy"]}])
    shop.bind("one", "ron", "Role")
    ron = shop.add("ron")
    shop.sam.publish("other", "true")
    (run,) = ron.call("GET", f"{IN_SHOP}/jobruns", query={"fieldSelector": "spec.job=deploy"})[
        "items"
    ]
    assert ron.call("GET", f"{IN_SHOP}/jobruns/{run['metadata']['name']}") == run
    for path in ("", f"/{shop.sam.start('other')}", f"/{UNKNOWN_RUN}"):
        with pytest.raises(DecubeError, match="403"):
            ron.call("GET", f"{IN_SHOP}/jobruns{path}")

    shop.ada.call("PUT", ACCESS, body={"is_on": False})
    try:
        with pytest.raises(DecubeError, match="403"):
            shop.sam.call("GET", f"{IN_SHOP}/jobruns")
        assert "deploy" in shop.node.kubectl("get", "jobdef", "-n", "shop")
    finally:
        shop.ada.call("PUT", ACCESS, body={"is_on": True})


def test_watches_follow_a_run_until_its_namespace_is_deleted(shop: Shop) -> None:
    shop.create("/api/v1/namespaces", "brief")
    brief, ada = {"namespace": "brief"}, shop.ada
    ada.call("POST", JOBS, query=brief, body={"name": "first", "command": ["true"]})

    def watch(resource: str, query: str) -> Any:  # noqa: ANN401 - a response
        path = f"{GROUP}/namespaces/brief/{resource}?watch=true&{query}"
        headers = {"Authorization": f"Bearer {ada.token}"}
        request = urllib.request.Request(f"http://{shop.node.rest_address}{path}", headers=headers)
        return urllib.request.urlopen(request, timeout=30)  # noqa: S310

    def next_event(stream: Any) -> tuple[str, str]:  # noqa: ANN401 - a response
        event = json.loads(stream.readline())
        return event["type"], event["object"].get("status", {}).get("state", "")

    listed = ada.call("GET", f"{GROUP}/namespaces/brief/jobruns")["metadata"]["resourceVersion"]
    shop.ada.call("POST", RUNS, query={"namespace": "bank"}, body={"job": "deploy"})
    run_id = ada.call("POST", RUNS, query=brief, body={"job": "first"})["run"]["id"]
    initial = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true"
    with (
        watch("jobdefinitions", initial) as jobs,
        watch("jobruns", f"resourceVersion={listed}") as runs,
        watch("jobruns", "fieldSelector=status.state%3DPENDING") as pending,
    ):
        assert [next_event(jobs), next_event(jobs)] == [("ADDED", ""), ("BOOKMARK", "")]
        assert next_event(runs) == next_event(pending) == ("ADDED", "PENDING")
        ada.call("POST", f"{RUNS}/{run_id}/cancel")
        assert next_event(runs) == ("MODIFIED", "CANCELLED")
        assert next_event(pending) == ("DELETED", "PENDING")
        ada.call("DELETE", "/kubernetes/api/v1/namespaces/brief")
        assert next_event(runs) == ("DELETED", "CANCELLED")
        assert next_event(jobs) == ("DELETED", "")
    namespaces = "/kubernetes/api/v1/namespaces"
    wait_until(lambda: "brief" not in json.dumps(ada.call("GET", namespaces)), "it is gone")


def test_the_garbage_collector_keeps_what_a_job_owns(shop: Shop) -> None:
    maps = "/kubernetes/api/v1/namespaces/shop/configmaps"
    job = shop.sam.call("GET", f"{IN_SHOP}/jobdefinitions/deploy")
    for name, owner in (("kept", job), ("orphan", {"apiVersion": "v1", "kind": "Secret"})):
        reference = {key: owner[key] for key in ("apiVersion", "kind")}
        reference |= {"name": "deploy", "uid": job["metadata"]["uid"] if owner is job else "gone"}
        shop.sam.call(
            "POST", maps, body={"metadata": {"name": name, "ownerReferences": [reference]}}
        )
    wait_until(lambda: "orphan" not in json.dumps(shop.sam.call("GET", maps)), "it is collected")
    shop.sam.call("GET", f"{maps}/kept")


def test_a_server_without_jobs_has_no_such_group(tmp_path_factory: pytest.TempPathFactory) -> None:
    with Orchestrator(tmp_path_factory.mktemp("no-jobs"), DECUBE_JOBS_ENABLED="false") as node:
        node.ensure_started()
        assert "jobs.decube.io" not in node.kubectl("api-versions")
