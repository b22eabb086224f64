"""What a recovery resets in a restored store, and what it says about backups that are absent."""

from __future__ import annotations

import json
from datetime import UTC, datetime, timedelta
from typing import Any

from msgspec.structs import replace
from tests.support.store.backends import embedded

from decube.backups.moves.requests import describe_newer_backups
from decube.backups.recovery.preparation import FENCE, prepare_recovery
from decube.backups.recovery.problems import find_recovery_problems
from decube.backups.recovery.record import require_recovery
from decube.backups.recovery.types import Recovery
from decube.backups.types import Backup
from decube.kube.kinds import PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from decube.kube.local_volumes import GENERATION, MOVING, STATE
from decube.store.types import KeyRange, Put, RangeRequest, Txn

NOW = datetime(2030, 1, 1, tzinfo=UTC)
HOUR = timedelta(hours=1)
RECOVERY = Recovery(created_at=NOW, snapshot="s", snapshot_at=NOW - HOUR, node="a", host="10.0.0.1")


async def test_no_pod_can_get_an_empty_directory_from_a_restored_store() -> None:
    """A claim that was new in the snapshot can have files in a later backup."""
    volume_key, claim_key = PERSISTENT_VOLUMES.key("", "v"), PERSISTENT_VOLUME_CLAIMS.key("n", "c")
    metadata = {"name": "v", "annotations": {STATE: "Pending", GENERATION: "0"}}
    rows = {
        volume_key: json.dumps({"metadata": metadata, "status": {"phase": "Bound"}}),
        claim_key: json.dumps({"metadata": {"name": "c"}, "spec": {}}),
        PERSISTENT_VOLUMES.key("", "damaged"): "{",
    }
    async with embedded() as store:

        async def annotations(key: bytes) -> Any:  # noqa: ANN401 - decoded JSON
            (row,) = (await store.range(RangeRequest(range=KeyRange(key)))).kvs
            return json.loads(row.value)["metadata"]["annotations"]

        await store.txn(Txn(success=tuple(Put(key, text.encode()) for key, text in rows.items())))
        await prepare_recovery(store, RECOVERY)
        assert await annotations(volume_key) == {GENERATION: "0"}
        assert await annotations(claim_key) == {MOVING: FENCE}
        assert await find_recovery_problems(store, NOW) == []
        (problem,) = await find_recovery_problems(store, NOW + HOUR)
        assert "no backups are taken" in problem.message

        # The new machine is lost too, and its own snapshot is restored.
        await prepare_recovery(store, replace(RECOVERY, snapshot_at=NOW + HOUR))
        recovery = await require_recovery(store)
        assert (recovery.snapshot_at, recovery.unused_volumes) == (NOW - HOUR, ("v",))


def test_a_newer_backup_that_is_missing_is_named() -> None:
    """`volumes recover` took an older backup without a word."""
    times = {"created_at": NOW, "updated_at": NOW}
    chosen = Backup(id="1", namespace="shop", namespace_uid="u", user="", **times)  # type: ignore[arg-type]
    newer = replace(chosen, id="2", created_at=NOW + HOUR, phase="Missing", server="m1")
    older = replace(newer, id="0", created_at=NOW - HOUR)
    assert describe_newer_backups([chosen, older], chosen) == []
    assert describe_newer_backups([newer, chosen, older], chosen) == [
        "the backup 2 of shop is newer than 1, but Missing: it was on the server m1"
    ]
