"""When a group switches, where its copies go, and what its claims report."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import msgspec
import pytest
from tests.unit.backups.test_move_plan import node, pod

from decube.backups.moves.devices import DeviceState
from decube.backups.moves.plan import ClusterState
from decube.kit.errors import Conflict
from decube.kube.deleted_volumes import UNDELETE_FOR
from decube.kube.fencing.marks import FENCING_AGENT, FENCING_LABEL
from decube.kube.local_volumes import (
    STATE,
    VolumeDirectoryState,
    local_volume_path_and_affinity,
    new_local_volume_metadata,
)
from decube.kube.nodes import SHUTTING_DOWN
from decube.kube.replicated_volumes import (
    COPY_NODE,
    MAX_LOSS,
    REPLICATED,
    STATUS,
    CopyStatus,
    copies_by_claim_uid,
)
from decube.kube.taints import TAINT_DISK_PRESSURE, TAINT_OUT_OF_SERVICE, TAINT_UNREACHABLE
from decube.replicas import plan
from decube.replicas.failover import require_promotable
from decube.replicas.groups import Group, find_groups
from decube.replicas.placement import (
    CreateCopy,
    EraseCopy,
    KeepCopy,
    PatchVolume,
    deletion_annotation,
    new_copy,
    place_copies,
    remove_unwanted,
)
from decube.replicas.plan import Progress
from decube.replicas.problems import find_problems
from decube.replicas.protocol import Age

FRESH = Progress(running_s=100, age_s=3)


class Shop:
    """A pod on the node `a` with the replicated claims `data` and `wal`, and copies on `b`."""

    def __init__(self) -> None:
        self.nodes: dict[str, Any] = {name: node(name) for name in "abc"}
        for found in self.nodes.values():
            found["metadata"]["labels"][FENCING_LABEL] = "true"
            found["metadata"]["annotations"][FENCING_AGENT] = ""
        self.pods = [pod("a", "data", "wal")]
        self.claims: dict[str, Any] = {}
        self.volumes: dict[str, Any] = {}
        for name in ("data", "wal"):
            metadata = {"name": name, "namespace": "shop", "uid": name}
            metadata |= {"annotations": {REPLICATED: "true"}}  # type: ignore[dict-item]
            self.claims[name] = {"metadata": metadata, "spec": {"volumeName": name}}
            spec = {"claimRef": {"uid": name}, "capacity": {"storage": "1Gi"}}
            self.volumes[name] = {
                "metadata": new_local_volume_metadata("a", name, VolumeDirectoryState.PRESENT),
                "spec": {**local_volume_path_and_affinity("a", name), **spec},
            }
        self.place("b")

    @property
    def group(self) -> Group:
        objects = self.nodes, self.volumes, self.claims, self.pods
        state = ClusterState("shop", *objects, [], DeviceState())
        (group,) = find_groups(state, copies_by_claim_uid(self.volumes.values()))
        return group

    def place(self, name: str) -> None:
        for write in list(place_copies(self.group, name)):
            if isinstance(write, CreateCopy):
                copy: Any = new_copy(*write, f"{write.member.volume['metadata']['name']}-{name}")
                self.volumes[copy["metadata"]["name"]] = copy
            elif isinstance(write, EraseCopy):
                del self.volumes[write.volume["metadata"]["name"]]
            elif isinstance(write, PatchVolume):
                write.volume["metadata"]["annotations"] |= write.annotations  # type: ignore[arg-type]

    def silence(self, name: str) -> None:
        self.nodes[name]["status"]["conditions"][0]["status"] = "Unknown"

    def cordon(self, name: str) -> None:
        self.nodes[name]["spec"] = {"unschedulable": True}

    def taint(self, name: str, key: str) -> None:
        self.nodes[name]["spec"] = {"taints": [{"key": key, "effect": "NoSchedule"}]}

    def switch(self, progress: Progress = FRESH, silent_s: float = 0) -> str:
        return plan.plan_switch(self.group, self.nodes, progress, silent_s)

    def status(self, progress: Progress, previous: CopyStatus) -> CopyStatus:
        return plan.describe_copying(self.group, self.nodes, progress, previous)

    def unwanted(self) -> list[type]:
        copies = copies_by_claim_uid(self.volumes.values())
        writes = remove_unwanted(self.claims.values(), self.volumes, copies, self.nodes)
        return [type(write) for write in writes]


@pytest.fixture
def shop() -> Shop:
    return Shop()


def test_the_claims_of_a_pod_have_their_copies_on_one_node(shop: Shop) -> None:
    assert list(place_copies(shop.group, "b")) == []
    shop.place("c")
    pairing = shop.group.pairing()
    assert pairing is not None
    assert (pairing.source, pairing.target) == ("a", "c")
    assert sorted(shop.volumes) == ["data", "pvc-data-c", "pvc-wal-c", "wal"]


def test_a_silent_node_fails_over_unless_its_rounds_continue(shop: Shop) -> None:
    assert shop.switch() == ""
    shop.silence("a")
    assert shop.switch(FRESH, silent_s=1) == "failover"
    assert shop.switch(Progress(), silent_s=0) == "failover"
    assert shop.switch(FRESH, silent_s=8) == ""


def test_nothing_fails_over_to_where_its_pods_could_not_run(shop: Shop) -> None:
    shop.silence("a")
    shop.claims["wal"]["metadata"]["annotations"].clear()
    assert shop.switch() == ""
    assert "also use wal" in plan.describe_waiting(shop.group, shop.nodes, "").message
    shop.claims["wal"]["metadata"]["annotations"][REPLICATED] = "true"
    shop.cordon("b")
    assert shop.switch() == ""
    assert "b of its copy is cordoned" in plan.describe_waiting(shop.group, shop.nodes, "").message


def test_a_cordoned_node_switches_over_once_its_pods_have_left(shop: Shop) -> None:
    shop.cordon("a")
    assert shop.switch() == ""
    shop.pods = [pod("", "data", "wal")]
    assert (shop.switch(), shop.switch(Progress())) == ("switchover", "")


def test_pods_that_a_full_disk_has_evicted_switch_over(shop: Shop) -> None:
    """They waited for the end of the node's pressure, five minutes after the disk had space."""
    shop.taint("a", TAINT_DISK_PRESSURE)
    assert shop.switch() == ""
    shop.pods = [pod("", "data", "wal")]
    assert (shop.switch(), shop.switch(Progress())) == ("switchover", "")
    shop.pods = [pod("", "data", "wal", tolerations=[{"operator": "Exists"}])]
    assert shop.switch() == ""


def test_the_taint_of_a_node_that_has_just_returned_switches_nothing(shop: Shop) -> None:
    shop.taint("a", TAINT_UNREACHABLE)
    shop.pods = [pod("", "data", "wal")]
    assert shop.switch() == ""


def test_evicted_pods_get_a_copy_on_a_node_that_takes_them(shop: Shop) -> None:
    shop.taint("b", TAINT_DISK_PRESSURE)
    assert not plan.needs_other_node(shop.group, shop.nodes, 0)
    shop.taint("a", TAINT_DISK_PRESSURE)
    shop.pods = [pod("", "data", "wal")]
    assert shop.switch() == ""
    assert plan.needs_other_node(shop.group, shop.nodes, 0)


def test_a_shutdown_switches_over_at_once(shop: Shop) -> None:
    ready = shop.nodes["a"]["status"]["conditions"][0]
    ready |= {"status": "False", "message": "the runtime does not respond"}
    assert shop.switch() == ""
    ready["message"] = SHUTTING_DOWN
    assert shop.switch() == "switchover"


def test_a_shutdown_switches_over_after_a_failed_round(shop: Shop) -> None:
    """A round can fail because the pods are stopping. The machine then took their last writes."""
    shop.nodes["a"]["status"]["conditions"][0] |= {"status": "False", "message": SHUTTING_DOWN}
    assert shop.switch(Progress(100, 3, error="pod db has no cgroup to freeze")) == "switchover"


def test_a_copy_outlasts_a_reboot_but_not_a_long_absence_or_a_drain(shop: Shop) -> None:
    shop.silence("b")
    assert not plan.needs_other_node(shop.group, shop.nodes, plan.AWAY_S_MAX - 1)
    assert plan.needs_other_node(shop.group, shop.nodes, plan.AWAY_S_MAX)
    shop.cordon("a")
    shop.pods = [pod("", "data", "wal")]
    assert plan.needs_other_node(shop.group, shop.nodes, 0)
    shop.volumes["data"]["metadata"]["annotations"][STATE] = "Missing"
    assert not plan.needs_other_node(shop.group, shop.nodes, plan.AWAY_S_MAX)


def test_a_copy_that_is_incomplete_or_too_old_waits_for_a_person(shop: Shop) -> None:
    shop.claims["wal"]["metadata"]["annotations"][MAX_LOSS] = "45s"
    assert require_promotable(Age(45), shop.group.max_loss_s) == 45
    with pytest.raises(Conflict, match="more than 45s old"):
        require_promotable(Age(45.1), shop.group.max_loss_s)
    with pytest.raises(Conflict, match="unless a restored snapshot hides"):
        require_promotable(Age(9999, is_sealed=True), shop.group.max_loss_s)
    assert require_promotable(Age(9999), None) == 9999
    with pytest.raises(Conflict, match="not complete"):
        require_promotable(Age(None), None)
    shop.claims["wal"]["metadata"]["annotations"][MAX_LOSS] = "soon"
    assert shop.group.max_loss_s == 0


def test_the_status_changes_with_the_state_and_not_with_each_round(shop: Shop) -> None:
    current = shop.status(FRESH, CopyStatus("Copying", "b"))
    assert current == shop.status(Progress(200, 9), current) == CopyStatus("Current", "b")
    assert shop.status(Progress(5), current) == current  # a new leader
    assert shop.status(Progress(31), current).state == "Stale"
    assert shop.status(Progress(500), CopyStatus("Copying", "b")).state == "Copying"
    assert shop.status(Progress(31, error="full"), CopyStatus("Copying", "b")).state == "Missing"
    noon = datetime(2027, 1, 1, 12, tzinfo=UTC)
    stale = shop.status(Progress(200, 31, noon, "the disk is full"), current)
    shop.claims["data"]["metadata"]["annotations"][STATUS] = msgspec.json.encode(stale).decode()
    (problem,) = find_problems(shop.claims.values(), [], noon)
    assert problem.message == "its copy of 2027-01-01T12:00:00Z on b is stale: the disk is full"


def test_a_mistyped_annotation_is_a_problem(shop: Shop) -> None:
    shop.claims["data"]["metadata"]["annotations"][REPLICATED] = "yes"
    (problem,) = find_problems(shop.claims.values(), [], datetime(2027, 1, 1, tzinfo=UTC))
    assert "neither true nor false" in problem.message


def test_a_volume_from_a_backup_does_not_overwrite_the_copy(shop: Shop) -> None:
    del shop.volumes["data"]["metadata"]["annotations"][COPY_NODE]
    assert [type(write) for write in place_copies(shop.group, "b")] == [KeepCopy]


def test_turning_it_off_erases_the_copy_before_the_fence_goes(shop: Shop) -> None:
    shop.claims["data"]["metadata"]["annotations"][REPLICATED] = "false"
    assert shop.unwanted() == [EraseCopy]
    del shop.volumes["pvc-data-b"]
    assert shop.unwanted() == [PatchVolume]
    del shop.volumes["data"]["metadata"]["annotations"][COPY_NODE]
    assert shop.unwanted() == []


def test_a_claim_that_names_a_foreign_volume_does_not_lift_its_fence(shop: Shop) -> None:
    """Any team could end the protection of another one's volume."""
    metadata = {"name": "thief", "namespace": "other", "uid": "thief"}
    shop.claims["thief"] = {"metadata": metadata, "spec": {"volumeName": "data"}}
    assert shop.unwanted() == []


def test_a_copy_stays_while_it_may_be_all_that_is_left(shop: Shop) -> None:
    shop.silence("a")
    shop.claims["data"]["metadata"]["annotations"].clear()
    del shop.claims["wal"]
    assert shop.unwanted() == []
    del shop.volumes["wal"]
    assert shop.unwanted() == [EraseCopy]


def test_a_last_copy_outlasts_the_deletion_of_its_claim(shop: Shop) -> None:
    """The node erased it at once, although the volume itself had nothing left to keep."""
    assert shop.unwanted() == []
    shop.volumes["data"]["metadata"]["annotations"][STATE] = "Missing"
    assert shop.unwanted() == [PatchVolume]
    del shop.volumes["pvc-data-b"]["metadata"]["annotations"][UNDELETE_FOR]
    assert shop.unwanted() == []


def test_the_copy_of_a_claim_that_is_deleted_without_its_node_can_be_undeleted(shop: Shop) -> None:
    """It was erased at once when that node was retired, or its volume was undeleted."""
    volume, claim = shop.volumes["data"], shop.claims.pop("data")
    volume["metadata"]["annotations"] |= deletion_annotation(claim, "1")
    volume["spec"]["claimRef"]["name"] = "data"
    assert shop.unwanted() == []
    shop.silence("a")
    copies = copies_by_claim_uid(shop.volumes.values())
    (write,) = remove_unwanted(shop.claims.values(), shop.volumes, copies, shop.nodes)
    assert isinstance(write, PatchVolume)
    assert write.annotations[UNDELETE_FOR] is None
    assert write.spec == {"claimRef": {"name": "data", "uid": "data"}}


def test_a_downgraded_node_keeps_its_volumes_until_it_is_declared_off(shop: Shop) -> None:
    """Its pods had no fence, and went on serving beside their successors."""
    shop.nodes["a"]["status"]["nodeInfo"] = {"kubeletVersion": "older"}
    shop.silence("a")
    assert shop.switch(Progress()) == ""
    assert "too old to cut off" in plan.describe_waiting(shop.group, shop.nodes, "").message
    shop.taint("a", TAINT_OUT_OF_SERVICE)
    assert shop.switch(Progress()) == "failover"


def test_a_replaced_copy_becomes_a_deleted_volume(shop: Shop) -> None:
    """It was erased before the new one had any file."""
    shop.volumes["pvc-data-b"]["metadata"]["annotations"][STATE] = "Present"
    writes = [type(write) for write in place_copies(shop.group, "c")]
    assert (writes.count(KeepCopy), writes.count(EraseCopy)) == (1, 1)
