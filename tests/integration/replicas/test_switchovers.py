"""Replicated volumes change between two real nodes, and lose no write."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.nodes.machines import cluster_of_machines
from tests.support.orchestrator.replicas import ReplicatedWriter
from tests.support.users import logged_in
from tests.support.waiting import wait_until

from decube.kube.replicated_volumes import COPY_NODE, REPLICATED

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.nodes.agent import Cluster


@pytest.fixture
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with cluster_of_machines(tmp_path_factory.mktemp("cluster"), ("one", "two")) as running:
        yield running


def test_a_drain_and_a_promotion_switch_to_the_copy_and_back(cluster: Cluster) -> None:
    db = ReplicatedWriter(cluster, "shop")
    first, second = (db.copies()[0][field] for field in ("node", "copy_node"))
    assert f"{second}, " in db.run("volumes", "list")
    directories = sorted(cluster.directory.glob("*/data/storage/pvc-*"))

    drained = db.succeed("drain", first, "--yes")
    assert "volume shop/data-db-0 switched to its copy, without a loss" in drained
    wait_until(lambda: all(c["age_s"] is not None for c in db.copies()), "the copies have an age")
    db.assert_nothing_is_lost()
    rejected = db.user("volumes", "promote", "data-db-0", "-n", "shop")
    assert "is cordoned" in rejected.stderr
    db.succeed("drain", first, "--undo")
    db.wait_for_copies("Current", node=second, copy_node=first)

    viewer = logged_in(cluster, "view", "shop")
    assert viewer("volumes", "promote", "data-db-0", "-n", "shop").returncode
    promoted = db.run("volumes", "promote", "data-db-0")
    assert f"data-db-0, wal-db-0 from {second} to {first}; no write was lost" in promoted
    db.assert_nothing_is_lost()
    assert [found["kind"] for found in db.operations()] == ["switchover"] * 2
    assert sorted(cluster.directory.glob("*/data/storage/pvc-*")) == directories

    db.annotate(f"{REPLICATED}=false")
    wait_until(lambda: COPY_NODE not in db.kubectl("get", "pv", "-o", "json"), "it is off", 120)
    storage = db.agent(second).directory / "data" / "storage"
    wait_until(lambda: not any(storage.glob("**/log")), "the copies are erased", 120)
    db.assert_nothing_is_lost()
