"""REST accepts names of snapshots instead of ids."""

from __future__ import annotations

from typing import TYPE_CHECKING

import httpx2
from tests.support.waiting import WAIT_S_MAX

if TYPE_CHECKING:
    from tests.support.node import NodeProcess


def test_rest_accepts_a_unique_name_and_lists_the_ids_of_an_ambiguous_one(
    node: NodeProcess,
) -> None:
    """REST rejected the names that its list shows."""
    node.ensure_started()
    url = f"http://{node.rest_address}/api/v1/snapshots"
    with httpx2.Client(timeout=WAIT_S_MAX) as client:
        ids = [
            client.post(url, json={"name": name}).json()["snapshot"]["id"]
            for name in ("before upgrade", "daily", "daily")
        ]
        found = client.get(f"{url}/before%20upgrade").json()["snapshot"]
        assert found["id"] == ids[0]
        assert client.post(f"{url}/before%20upgrade/restore").json()["success"]
        rejected = client.post(f"{url}/daily/restore")
        assert rejected.status_code == 400
        assert all(name in rejected.json()["error"]["message"] for name in ids[1:])
        assert client.delete(f"{url}/before%20upgrade").json() == {"deleted": True}
        assert client.delete(f"{url}/before%20upgrade").json() == {"deleted": False}
