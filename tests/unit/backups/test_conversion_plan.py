"""Which kind a conversion or a restore makes, and which conversions are rejected."""

from __future__ import annotations

from typing import Any

import pytest
from tests.unit.backups.test_move_plan import node

from decube.backups.moves.conversion import plan_conversion
from decube.backups.moves.devices import DeviceState
from decube.backups.moves.plan import ClusterState
from decube.kit.errors import Conflict
from decube.kube.local_volumes import OnDiskVolumeRecord, VolumeDirectoryState, to_persistent_volume
from decube.kube.volume_kinds import KIND, KNOWS_DISK_IMAGES, VolumeKind, kind_of, with_kind

VOLUME = to_persistent_volume(
    "data", "a", OnDiskVolumeRecord(), "Delete", VolumeDirectoryState.PRESENT
)


def convert(requested: str, *, of_claim: str = "", of_class: str = "", is_old: bool = False) -> str:
    metadata = {"name": "data", "uid": "c", "annotations": {KIND: of_claim}}
    claim: Any = {"metadata": metadata, "spec": {"volumeName": "data"}}
    volume: Any = {**VOLUME, "spec": {**VOLUME["spec"], "claimRef": {"uid": "c"}}}
    storage_class: Any = {"metadata": {"name": "local"}, "parameters": {"kind": of_class}}
    machine = node("a")
    machine["metadata"]["annotations"] |= {} if is_old else {KNOWS_DISK_IMAGES: "true"}
    objects = {"a": machine}, {"data": volume}, {"data": claim}
    state = ClusterState("shop", *objects, [], [], DeviceState({}, [], []))
    return plan_conversion(state, [storage_class], "data", requested)[1]


def test_a_volume_gets_a_limit_only_if_somebody_has_asked_for_one() -> None:
    assert convert("auto") == "growing"
    assert convert("auto", of_claim="sized") == convert("auto", of_class="sized") == "sized"


def test_a_team_cannot_shed_the_limit_of_its_class() -> None:
    with pytest.raises(Conflict, match="allows only the kind sized"):
        convert("growing", of_class="sized")


def test_an_older_agent_is_not_asked() -> None:
    with pytest.raises(Conflict, match="upgrade it first"):
        convert("auto", is_old=True)


def test_restored_files_that_exceed_the_limit_get_a_growing_volume() -> None:
    assert kind_of(with_kind(VOLUME, VolumeKind.SIZED, 1 << 30)) == "sized"
    assert kind_of(with_kind(VOLUME, VolumeKind.SIZED, 2 << 30)) == "growing"
