"""CloudNativePG keeps three instances of PostgreSQL, and loses no acknowledged write."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.operators import (
    MARKS,
    TIMEOUT,
    OperatorLab,
    add_image,
    module_directory,
    operator_lab,
)
from tests.support.tools import require
from tools.conformance.image_store import File, Link
from tools.conformance.machines import LabError
from tools.dist.architectures import host_architecture

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tools.conformance.image_store import Entries

pytestmark = MARKS
VERSION = "1.30.0"
CLUSTER = "clusters.postgresql.cnpg.io/shop"
PROGRAMS = (
    *("initdb", "pg_basebackup", "pg_controldata", "pg_ctl", "pg_isready", "pg_rewind"),
    *("postgres", "psql"),
)
PLUGINS = ("dict_snowball", "libpqwalreceiver", "plpgsql")


def add_images() -> None:
    manager = f"/operator/manager_{host_architecture().debian}"
    files = {manager: require("operators") / "manager"}
    add_image(f"ghcr.io/cloudnative-pg/cloudnative-pg:{VERSION}", files, {"manager": Link(manager)})

    # conda-forge's build finds its time zones only at the path of its installation.
    prefix = require("postgres").resolve().parents[1]
    paths = [prefix / "bin" / name for name in PROGRAMS]
    paths += [prefix / "share", *(prefix / "lib" / f"{name}.so" for name in PLUGINS)]
    top: Entries = {f"usr/bin/{name}": Link(f"{prefix}/bin/{name}") for name in PROGRAMS}
    top["etc/passwd"] = File(b"postgres:x:26:26::/var/lib/postgresql:/bin/sh\n")
    add_image("ghcr.io/cloudnative-pg/postgresql:18", {str(path): path for path in paths}, top)


@pytest.fixture(scope="module")
def lab() -> Iterator[OperatorLab]:
    add_images()
    source = module_directory("github.com/cloudnative-pg/cloudnative-pg")
    with operator_lab("cloudnative-pg", node_count=4) as lab:
        _, *database_nodes = lab.nodes
        lab.kubectl("cordon", *database_nodes)
        lab.apply("-f", source / "releases" / f"cnpg-{VERSION}.yaml")
        lab.wait_for("condition=Available", "-n=cnpg-system", "deployment/cnpg-controller-manager")
        lab.kubectl("uncordon", *database_nodes)
        lab.apply("-f", Path(__file__).with_name("cloudnative_pg.yaml"))
        yield lab


@pytest.fixture
def primary(lab: OperatorLab) -> str:
    """Return the primary of a whole cluster that accepts writes."""
    wait_until_healthy(lab)
    wait_for_more_writes(lab)
    return current_primary(lab)


def wait_until_healthy(lab: OperatorLab) -> None:
    def is_healthy() -> bool:
        status = lab.get(CLUSTER).get("status", {})
        if (status.get("readyInstances"), status.get("phase")) != (3, "Cluster in healthy state"):
            return False
        standbys = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'"
        return query(lab, status["currentPrimary"], standbys) == ["2"]

    lab.wait_until(is_healthy, "two standbys follow the primary")


def current_primary(lab: OperatorLab) -> str:
    return str(lab.get(CLUSTER)["status"]["currentPrimary"])


def node_of(lab: OperatorLab, pod: str) -> str:
    return str(lab.get("pod", pod)["spec"]["nodeName"])


def query(lab: OperatorLab, pod: str, sql: str) -> list[str]:
    return lab.kubectl("exec", pod, "-c=postgres", "--", "psql", "-At", "app", "-c", sql).split()


def acknowledged(lab: OperatorLab) -> set[str]:
    return set(re.findall(r"(?m)^[0-9a-f-]{36}$", lab.kubectl("logs", "writer")))


def wait_for_more_writes(lab: OperatorLab) -> None:
    lab.wait_for("condition=Ready", "pod/writer")
    count = len(acknowledged(lab))
    lab.wait_until(lambda: len(acknowledged(lab)) > count + 100, "the Service accepts writes")


def check_takeover(lab: OperatorLab, former_primary: str) -> None:
    lab.wait_until(lambda: current_primary(lab) != former_primary, "a standby is promoted")
    wait_for_more_writes(lab)
    expected = acknowledged(lab)
    assert not expected - set(query(lab, current_primary(lab), "SELECT id FROM writes"))


def test_its_webhook_rejects_an_invalid_change(lab: OperatorLab) -> None:
    shrink = ("patch", CLUSTER, "--type=merge", '-p={"spec": {"storage": {"size": "1Mi"}}}')
    with pytest.raises(LabError, match="can't shrink existing storage"):
        lab.kubectl(*shrink)


def test_a_deleted_primary_is_replaced_and_returns_with_its_volume(
    lab: OperatorLab, primary: str
) -> None:
    volume = lab.get("pvc", primary)["spec"]["volumeName"]
    lab.kubectl("delete", "pod", primary, "--now", "--wait=false")
    check_takeover(lab, primary)

    wait_until_healthy(lab)
    assert lab.get("pvc", primary)["spec"]["volumeName"] == volume
    expected = acknowledged(lab)
    rows = "SELECT id FROM writes"
    lab.wait_until(lambda: expected <= set(query(lab, primary, rows)), "it has all rows")


def test_a_drain_waits_for_the_switchover(lab: OperatorLab, primary: str, tmp_path: Path) -> None:
    node = node_of(lab, primary)
    budget = "poddisruptionbudget/shop-primary"
    lab.wait_for("jsonpath={.status.currentHealthy}=1", budget)
    assert lab.get(budget)["status"]["disruptionsAllowed"] == 0
    # An eviction that ignored the budget would end with another primary too.
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": primary}}
    (tmp_path / "eviction.json").write_text(json.dumps(eviction))
    path = f"/api/v1/namespaces/default/pods/{primary}/eviction"
    with pytest.raises(LabError, match="disruption budget"):
        lab.kubectl("create", "--raw", path, "-f", tmp_path / "eviction.json")

    lab.kubectl("drain", node, "--delete-emptydir-data", TIMEOUT)
    assert lab.get(CLUSTER)["status"]["targetPrimary"] != primary
    check_takeover(lab, primary)
    lab.kubectl("uncordon", node)
    wait_until_healthy(lab)


def test_a_standby_takes_over_from_a_machine_that_loses_power(
    lab: OperatorLab, primary: str
) -> None:
    """It is the last test, because the machine stays off."""
    machine, writer = lab.nodes[node_of(lab, primary)], lab.get("pod/writer")["status"]["podIP"]
    # First the standbys fall behind, so that asynchronous replication would lose writes.
    rule = f"tcp sport 5432 ip daddr != {writer} drop"
    machine.run(
        "nft", f"table ip cut {{ chain c {{ type filter hook forward priority 0; {rule}; }}; }}"
    )
    stalled = "SELECT 1 FROM pg_stat_replication WHERE reply_time < now() - interval '2 s'"
    lab.wait_until(lambda: len(query(lab, primary, stalled)) == 2, "replication stalls")
    machine.stop()
    check_takeover(lab, primary)
