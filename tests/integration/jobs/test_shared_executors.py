"""Executors serve what their tokens grant, and keep the jobs of teams apart."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.shared_cluster import SharedCluster, shared_cluster
from tests.support.waiting import wait_until

from decube.client.rest import RestClient
from decube.client.routes import EXECUTORS
from decube.kit.errors import Conflict, Denied

if TYPE_CHECKING:
    from collections.abc import Iterator

BANK_KEY = "only-for-the-bank"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SharedCluster]:
    with shared_cluster(tmp_path_factory.mktemp("shared")) as running:
        for name in ("shop", "bank"):
            running.cli("teams", "apply", name)
        yield running


def client_of(cluster: SharedCluster, name: str, *grants: str) -> RestClient:
    client = RestClient(cluster.node.rest_address, 30)
    client.token = cluster.token(name, *grants)
    return client


def take_jobs(client: RestClient, name: str, **registration: object) -> list[str]:
    """Register, and return the jobs of the runs that the executor gets."""
    path, body = f"{EXECUTORS}/{name}", {"instance": name, "capacity": 9, **registration}
    session = client.call("POST", f"{path}/sessions", body=body)["session"]
    poll = {"session": session, "free": 9, "wait_seconds": 0.3}
    work = client.call("POST", f"{path}/work", body=poll)
    client.call("DELETE", f"{path}/sessions/{session}")
    return sorted(assignment["job"] for assignment in work["assignments"])


def test_an_executor_gets_only_what_its_token_grants(cluster: SharedCluster) -> None:
    jobs, labels = ("grants", "shop/grants", "bank/grants"), {"for": "grants"}
    for job in jobs:
        cluster.publish(job, "true", requires=labels, retries={"lost_max": 0})
    runs = [cluster.cli("jobs", "run", job) for job in jobs]
    assert "--executor NAME --namespace shop" in cluster.run(runs[1])["reason"]
    for number, (grants, expected) in enumerate(
        [
            ((), ["grants"]),
            (("--namespace", "shop"), ["shop/grants"]),
            (("--namespace", "bank", "--global-jobs"), ["bank/grants", "grants"]),
            (("--all-namespaces",), sorted(jobs)),
        ]
    ):
        for run in runs:
            cluster.cli("jobs", "cancel", run)
        runs = [cluster.cli("jobs", "run", job) for job in jobs]
        name = f"granted-{number}"
        client = client_of(cluster, name, *grants)
        assert take_jobs(client, name, labels=labels, features=["isolation"]) == expected


@pytest.mark.parametrize(
    "grants",
    [
        ("--namespace", "shop", "--namespace", "bank"),
        ("--namespace", "shop", "--global-jobs"),
        ("--all-namespaces",),
    ],
)
def test_an_executor_without_isolation_serves_one_namespace(
    cluster: SharedCluster, grants: tuple[str, ...]
) -> None:
    with pytest.raises(Denied, match="cannot isolate namespaces"):
        take_jobs(client_of(cluster, "plain", *grants), "plain")
    assert take_jobs(client_of(cluster, "plain", "--namespace", "shop"), "plain") == []


def test_an_executor_says_why_it_does_not_isolate(cluster: SharedCluster) -> None:
    executor = ExecutorProcess(cluster.directory / "unconfined", cluster.node.rest_address)
    token = cluster.token(executor.name, "--namespace", "shop", "--namespace", "bank")
    try:
        executor.start("--isolation", "none", "--token", token)
        assert executor.wait() != 0
    finally:
        executor.close()
    assert "started with --isolation none" in executor.output.read_text()
    assert "give it a token for one namespace" in executor.output.read_text()


def test_a_narrower_token_loses_the_runs_of_a_namespace(cluster: SharedCluster) -> None:
    cluster.publish("shop/revoked", "true", requires={"for": "revoked"})
    run, path = cluster.cli("jobs", "run", "shop/revoked"), f"{EXECUTORS}/swapped"
    old, new = (client_of(cluster, "swapped", "--namespace", name) for name in ("shop", "bank"))
    body = {"instance": "a", "labels": {"for": "revoked"}}
    session = old.call("POST", f"{path}/sessions", body=body)["session"]
    assert old.call("POST", f"{path}/work", body={"session": session, "free": 1})["assignments"]

    with pytest.raises(Conflict, match="no longer grants"):
        new.call("GET", f"{path}/runs/{run}/files/{'0' * 64}/content")
    attempts = [{"run": run, "attempt": 1}]
    opened = new.call("POST", f"{path}/sessions", body={**body, "resumed": attempts})
    assert opened["stop"] == attempts
    new.call("DELETE", f"{path}/sessions/{opened['session']}")


@pytest.mark.requires("root")
def test_a_job_cannot_read_what_another_team_has(cluster: SharedCluster) -> None:
    grants = ("--namespace", "shop", "--namespace", "bank")
    executor = cluster.start_executor(*grants, options=("--user", "nobody"))
    assert "bank,shop" in cluster.cli("executor", "list")
    data, shared = executor.directory, cluster.directory
    copies = f"copy /tmp/bank-copy /dev/shm/bank-copy $DECUBE_RESULTS/copy {shared}/left"
    cluster.publish(
        "bank/holds",
        f'echo $KEY | tee {copies} >/dev/null; chmod -R a+rX . ../exchange; echo "$(id -un) ready";'
        f' sh -c "until [ -e {shared}/done ]; do sleep 0.05; done" "$KEY"',
        env_vars={"secrets": [{"name": "KEY"}]},
        results=["copy"],
    )
    cluster.cli("jobs", "secrets", "set", "bank/holds", "KEY", typed=BANK_KEY)
    holder = cluster.cli("jobs", "run", "bank/holds")
    wait_until(lambda: cluster.cli("jobs", "logs", holder) == "job-bank ready", "it has its files")

    attempt = data / "runs" / f"{holder}.1"
    assert (attempt / "work" / "copy").read_text().strip() == BANK_KEY
    paths = (
        f"{attempt}/work/copy {attempt}/exchange/results/copy {attempt}/exchange.json "
        f"{data}/instance {data}/attempts/* {data.parent}/token /tmp/bank-copy /dev/shm/bank-copy "
        f"{shared}/left"
    )
    cluster.publish(
        "shop/looks",
        f"id -un; cat {paths} 2>/dev/null; ls -d {attempt} {data}/guard.sock 2>/dev/null; "
        "cat /proc/[0-9]*/environ /proc/[0-9]*/cmdline 2>/dev/null | grep -ac 'only-for-the-[b]'; "
        "grep NoNewPrivs /proc/self/status",
    )
    seen = cluster.cli("jobs", "run", "shop/looks", "--wait").split()
    assert seen == ["job-shop", "0", "NoNewPrivs:", "1"]

    (shared / "done").touch()
    cluster.wait_for(holder, "SUCCEEDED")
    assert "copy" in cluster.cli("jobs", "files", holder)
    wait_until(lambda: not attempt.exists(), "its temporary files are deleted")
    executor.stop()
