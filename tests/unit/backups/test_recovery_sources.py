"""Where the recovery of a cluster takes the files of a volume from."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest
from tests.unit.replicas.test_plan import Shop

from decube.backups.moves.devices import DeviceState
from decube.backups.moves.plan import ClusterState
from decube.backups.recovery.namespaces import NamespaceRecovery
from decube.kube.local_volumes import STATE


@pytest.mark.parametrize(
    ("living", "files", "is_blocked"),
    [("bc", "Present", True), ("bc", "Missing", False), ("c", "Present", False)],
)
def test_a_living_copy_is_left_to_a_person(living: str, files: str, *, is_blocked: bool) -> None:
    """The claim started empty or from an older backup, and the copy expired unnoticed."""
    shop, gaps = Shop(), list[tuple[str, ...]]()
    shop.volumes["pvc-data-b"]["metadata"]["annotations"][STATE] = files
    attempt: Any = SimpleNamespace(
        api=None,
        recovery=SimpleNamespace(unused_volumes=["data"]),
        blocked_claims=set(),
        add_gap=lambda *gap: gaps.append(gap),
    )
    state = ClusterState("shop", shop.nodes, shop.volumes, shop.claims, [], [], DeviceState())
    _, empty = NamespaceRecovery(attempt, "shop", living)._sort_by_source(state, {"data"})
    assert empty == (set() if is_blocked else {"data"})
    assert ("decube volumes promote data -n shop" in str(gaps)) == is_blocked
