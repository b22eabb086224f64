"""The schedules of users who have left."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.waiting import wait_until
from tools.servers import NodeProcess

from decube.client.local_token import with_local_token
from decube.client.rest import RestClient

if TYPE_CHECKING:
    from pathlib import Path

ACCESS = "/api/v1/access"


def test_a_schedule_is_a_problem_once_its_owner_may_not_create_runs(tmp_path: Path) -> None:
    with NodeProcess(tmp_path) as node:
        node.ensure_started()
        admin = with_local_token(RestClient(node.rest_address, 30))
        admin.call("POST", "/api/v1/jobs", body={"name": "a", "command": ["true"]})
        schedule = {"job": "a", "cron": "0 0 29 2 *"}
        admin.call("POST", "/api/v1/schedules", body={"name": "early", **schedule})
        admin.token = admin.call("POST", f"{ACCESS}/init", body={"user": "ada"})["token"]
        admin.call("PUT", ACCESS, body={"is_on": True})
        bob, grant = RestClient(node.rest_address, 30), {"role": "edit", "user": "bob"}
        bob.token = admin.call("POST", f"{ACCESS}/tokens", body={"name": "bob"})["token"]
        admin.call("PUT", f"{ACCESS}/grants", query=grant)
        bob.call("POST", "/api/v1/schedules", body={"name": "bobs", **schedule})

        def reported() -> list[str]:
            problems = admin.call("GET", "/api/v1/problems")["problems"]
            return [problem["name"] for problem in problems if problem["kind"] == "Schedule"]

        assert reported() == []
        admin.call("DELETE", f"{ACCESS}/grants", query=grant)
        wait_until(lambda: reported() == ["bobs"], "the schedule is a problem")
        admin.call("PUT", "/api/v1/schedules/bobs", body={})
        wait_until(lambda: reported() == [], "the schedule has a new owner")
