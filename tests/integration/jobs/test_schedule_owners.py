"""The schedules and triggers of users who have left."""

from __future__ import annotations

import hashlib
import hmac
from typing import TYPE_CHECKING

import httpx2
import pytest
from tests.support.jobs.members import Member, Teams
from tests.support.jobs.plain_http import NO_CAS
from tests.support.waiting import wait_until
from tools.servers import NodeProcess

from decube.client.routes import ACCESS, JOBS, TOKENS, TRIGGERS

if TYPE_CHECKING:
    from collections.abc import Iterator

SCHEDULES = "/api/v1/schedules"


@pytest.fixture(scope="module")
def teams(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Teams]:
    with NodeProcess(tmp_path_factory.mktemp("owners")) as node:
        node.ensure_started()
        teams = Teams(node)
        teams.ada.call("POST", JOBS, body={"name": "a", "command": ["true"]})
        yield teams


def schedule(user: Member, name: str) -> None:
    wait_until(lambda: user.cli("jobs", "list").returncode == 0, "the role applies")
    user.call("POST", SCHEDULES, body={"name": name, "job": "a", "cron": "0 0 29 2 *"})


def obstacle(teams: Teams, name: str) -> str:
    problems = teams.ada.call("GET", "/api/v1/problems")["problems"]
    own = (problem for problem in problems if problem["name"] == name)
    return next((problem["message"] for problem in own if problem["reason"] == "OwnerDenied"), "")


def revoke(teams: Teams, user: Member) -> None:
    teams.ada.call("DELETE", f"{TOKENS}/{user.rest.token.split('_')[1]}")


def test_a_schedule_stops_with_the_role_of_its_owner_until_somebody_takes_it_over(
    teams: Teams,
) -> None:
    """It kept running."""
    bob, grant = teams.add("bob"), {"role": "edit", "user": "bob"}
    teams.ada.call("PUT", f"{ACCESS}/grants", query=grant)
    schedule(bob, "bobs")
    assert not obstacle(teams, "bobs")
    teams.ada.call("DELETE", f"{ACCESS}/grants", query=grant)
    wait_until(lambda: obstacle(teams, "bobs"), "the schedule is a problem")
    assert obstacle(teams, "bobs") == "starts no runs: its owner bob may no longer run job a"
    assert teams.ada.call("POST", f"{SCHEDULES}/bobs/resume")["schedule"]["user"] == "ada"
    wait_until(lambda: not obstacle(teams, "bobs"), "the schedule has a new owner")


def test_the_groups_of_an_owner_end_with_the_last_token_that_has_them(teams: Teams) -> None:
    """A former administrator's schedules and triggers kept `system:masters`."""
    first, second = (teams.add("kim", "", "", "system:masters") for _ in range(2))
    without_group = teams.add("kim")
    schedule(first, "kims")
    trigger = {"name": "kims", "job": "a", "scheme": "github"}
    secret = first.call("POST", TRIGGERS, body=trigger)["secret"]

    def deliver(body: bytes) -> int:
        path = teams.ada.call("GET", f"{TRIGGERS}/kims")["trigger"]["path"]
        digest = hmac.new(secret.encode(), body, hashlib.sha256).hexdigest()
        headers = {"x-hub-signature-256": f"sha256={digest}", "content-type": "application/json"}
        url = f"http://{teams.node.rest_address}{path}"
        return httpx2.post(url, content=body, headers=headers, verify=NO_CAS).status_code

    revoke(teams, first)
    assert (obstacle(teams, "kims"), deliver(b'{"n": 1}')) == ("", 201)
    revoke(teams, second)
    wait_until(lambda: "may no longer run job a" in obstacle(teams, "kims"), "the group is gone")
    assert deliver(b'{"n": 2}') == 403
    revoke(teams, without_group)
    wait_until(lambda: "owner kim were revoked" in obstacle(teams, "kims"), "all tokens are gone")
