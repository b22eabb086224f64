"""Which kind a conversion or a restore makes, and which conversions are rejected."""

from __future__ import annotations

from typing import Any

import pytest
from tests.unit.backups.test_move_plan import node

from decube.backups.moves.conversion import plan_conversion
from decube.backups.moves.devices import DeviceState
from decube.backups.moves.plan import ClusterState
from decube.backups.types import Volume
from decube.kit.errors import Conflict
from decube.kube.local_volumes import (
    STATE,
    OnDiskVolumeRecord,
    VolumeDirectoryState,
    kind_of_successor,
    to_persistent_volume,
)
from decube.kube.metadata import with_annotations
from decube.kube.volume_kinds import (
    ENFORCED_LIMIT,
    KIND,
    KNOWS_DISK_IMAGES,
    VolumeKind,
    kind_of,
    with_kind,
)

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


def test_a_restore_counts_the_blocks_and_inodes_of_many_small_files() -> None:
    def restored(files: int) -> str:
        saved = Volume(name="data", state="Saved", files=files, size_bytes=512 << 20)
        return kind_of(with_kind(VOLUME, VolumeKind.SIZED, saved.disk_bytes_max))

    assert (restored(100_000), restored(120_000)) == ("sized", "growing")


@pytest.mark.parametrize(
    ("state", "kind", "limit", "expected"),
    [
        ("Present", "sized", "1Gi", "sized"),
        ("Present", "growing", "none", "growing"),
        ("Present", "", "", "directory"),
        ("Pending", "sized", "", "sized"),
        ("Present", "sized", "", "directory"),  # It has fallen back, and may be above its limit.
    ],
)
def test_a_move_keeps_the_kind_that_a_volume_really_has(
    state: str, kind: str, limit: str, expected: str
) -> None:
    volume = with_annotations(VOLUME, {STATE: state, KIND: kind, ENFORCED_LIMIT: limit})
    assert kind_of_successor(volume) == expected
