"""The state file keeps the field names that earlier releases wrote."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from decube.etcd_clusters.machine.state_file import ManagerStateFile
from decube.etcd_clusters.peers.metadata import InitialMember

if TYPE_CHECKING:
    from pathlib import Path

PROPOSAL = {
    "round": 1,
    "proposer": "m1",
    "founders": [{"name": "m1", "peer_url": "http://m1:2380"}],
    "token": "t",
    "source": None,
}
RELEASED = {"round": 1, "accepted": PROPOSAL, "committed": True, "founded": True}


def test_the_file_of_an_earlier_release_is_read_and_written_back(tmp_path: Path) -> None:
    path = tmp_path / "manager.json"
    path.write_text(json.dumps(RELEASED))
    state_file = ManagerStateFile(tmp_path)
    assert state_file.current.started_with_proposal
    assert state_file.current.accepted is not None
    assert state_file.current.accepted.members == (InitialMember("m1", "http://m1:2380"),)
    state_file.update(cluster_id=7)
    assert json.loads(path.read_text()) == {**RELEASED, "cluster_id": 7}
