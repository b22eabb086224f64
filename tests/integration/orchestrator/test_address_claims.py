"""A real server records the claims of virtual addresses."""

from __future__ import annotations

import json
import time
from typing import TYPE_CHECKING, Any

from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import wait_until

from decube.kube.networks import VIRTUAL_ADDRESSES_PATH

if TYPE_CHECKING:
    from pathlib import Path

IP = "192.0.2.9"


def test_the_age_of_a_claim_counts_from_its_last_write(tmp_path: Path) -> None:
    with Orchestrator(tmp_path, DECUBE_ORCHESTRATOR_LOAD_BALANCER_POOL=IP) as server:
        server.ensure_started()

        def send(node: str, **fields: object) -> dict[str, Any]:
            command = ("create", "--raw", VIRTUAL_ADDRESSES_PATH + node, "-f", "-")
            body = json.dumps({"machine": "192.0.2.1", **fields})
            return dict(json.loads(server.kubectl(*command, given=body)))

        assert send("a", acquire={IP: 0})["granted"] == [IP]
        assert send("b", acquire={IP: 0})["granted"] == []
        wait_until(lambda: send("b")["ages_s"].get(IP, 0) > 0.5, "the claim ages")
        began = time.monotonic()
        assert send("a", renew=[IP])["granted"] == [IP]
        assert send("b")["ages_s"].get(IP, 0) <= time.monotonic() - began
