"""`GET /api/v1/problems` on a real server, without and with access control."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from tests.support.node import NodeProcess
from tests.support.users import as_owner
from tests.support.waiting import wait_until

from decube.client.rest import RestClient
from decube.client.routes import PROBLEMS

if TYPE_CHECKING:
    from pathlib import Path


def test_users_see_only_the_problems_of_what_they_may_read(tmp_path: Path) -> None:
    def read(address: str, token: str = "") -> dict[str, Any]:
        client = RestClient(address, 60)
        client.token = token
        return dict(client.call("GET", PROBLEMS))

    def run(*command: str) -> str:
        return as_owner(node, reason="the test begins without access control").succeed(*command)

    def reasons(address: str, token: str = "") -> list[str]:
        return [problem["reason"] for problem in read(address, token)["problems"]]

    owner, file = f"unix:{tmp_path}/data/rest.sock", tmp_path / "release.json"
    step = {"name": "ask", "approval": {"groups": ["system:masters"]}}
    file.write_text(json.dumps({"name": "release", "steps": [step]}))
    with NodeProcess(tmp_path) as node:
        node.ensure_started()
        run("jobs", "create", "-f", str(file))
        RestClient(owner, 60).call("POST", "/api/v1/runs", body={"job": "release"})
        wait_until(lambda: reasons(owner) == ["AwaitingApproval"], "the run is a problem")
        anonymous = read(node.rest_address)
        assert (anonymous["warnings"], anonymous["hidden_sources"]) == (
            0,
            ["schedules", "runs", "executors", "jobsources"],
        )

        token = json.loads(run("access", "tokens", "create", "ann", "-o", "json"))["token"]
        run("access", "init", "--yes")
        wait_until(lambda: "server" in read(node.rest_address, token)["hidden_sources"], "it is on")
        assert reasons(node.rest_address, token) == []
        run("access", "grant", "view", "--user", "ann")
        wait_until(lambda: reasons(node.rest_address, token) == ["AwaitingApproval"], "ann sees it")
