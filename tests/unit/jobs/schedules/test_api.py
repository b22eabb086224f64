"""Schedules over REST."""

from __future__ import annotations

from contextlib import asynccontextmanager
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

import httpx2
from tests.support.api import ANY_PORT
from tests.support.jobs.plain_http import NO_CAS
from tests.support.store.backends import embedded
from tests.support.waiting import WAIT_S_MAX
from tests.unit.jobs.schedules.conftest import ADA, Scene

from decube.jobs.api.rest.authentication import authenticated
from decube.jobs.api.rest.schedules import ScheduleRoutes
from decube.serving.part import Part
from decube.serving.rest.access import set_user
from decube.serving.rest.dependencies import RestDependencies, RestOptions
from decube.serving.rest.routing import RestRoutes, RestStreams
from decube.serving.rest.server import RestServer

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

SCHEDULES = "/api/v1/schedules"
NIGHTLY = {"name": "nightly", "job": "backup", "cron": "0 3 * * *", "time_zone": "Europe/Berlin"}


class OnlySchedules(Part):
    """The routes of schedules, for one user."""

    def __init__(self, scene: Scene) -> None:
        self._routes = ScheduleRoutes(scene.schedules)

    def rest_routes(self, streams: RestStreams) -> RestRoutes:
        assert streams
        return RestRoutes(*authenticated(lambda scope: set_user(scope, ADA), self._routes))


@asynccontextmanager
async def served() -> AsyncIterator[tuple[httpx2.AsyncClient, Scene]]:
    async with embedded() as store:
        scene = Scene(store)
        server = RestServer(
            RestDependencies(
                parts=(OnlySchedules(scene),),
                version="test",
                options=RestOptions(listen=ANY_PORT),
            )
        )
        await server.start()
        base = f"http://{server.address}"
        try:
            async with httpx2.AsyncClient(
                base_url=base, timeout=WAIT_S_MAX, verify=NO_CAS
            ) as client:
                yield client, scene
        finally:
            await server.stop(timeout_s=2.0)


async def call(
    client: httpx2.AsyncClient, method: str, path: str, status: int = 200, json: object = None
) -> Any:  # noqa: ANN401 - what JSON holds
    response = await client.request(method, f"{SCHEDULES}{path}", json=json)
    assert response.status_code == status, response.text
    return response.json()


async def test_a_schedule_is_created_changed_paused_started_and_deleted() -> None:
    async with served() as (client, scene):
        created = (await call(client, "POST", "", 201, json=NIGHTLY))["schedule"]
        assert created["next"][:2] == ["2026-01-02T03:00:00+01:00", "2026-01-03T03:00:00+01:00"]
        assert (created["user"], created["overlap"], created["paused"]) == ("ada", "skip", False)
        (listed,) = (await call(client, "GET", ""))["schedules"]
        assert listed == created | {"next": created["next"][:1]}
        once = {"at": "2026-02-01T08:00"}
        changed = (await call(client, "PUT", "/nightly", json=once))["schedule"]
        assert (changed["cron"], changed["next"]) == ("", ["2026-02-01T08:00:00+01:00"])
        assert (await call(client, "POST", "/nightly/pause"))["schedule"]["next"] == []
        assert (await call(client, "POST", "/nightly/resume"))["schedule"]["next"]
        run_id = (await call(client, "POST", "/nightly/trigger", 201))["id"]
        found = (await call(client, "GET", "/nightly"))["schedule"]
        assert (found["last_run"], found["last_time"]) == (run_id, "2026-01-01T12:00:00Z")
        assert scene.clock.now() == datetime(2026, 1, 1, 12, tzinfo=UTC)
        assert (await call(client, "POST", "/nightly/trigger", 409))["error"]["code"] == "conflict"
        assert await call(client, "DELETE", "/nightly") == {"deleted": True}
        await call(client, "GET", "/nightly", 404)


async def test_a_wrong_expression_is_rejected_with_its_field() -> None:
    async with served() as (client, _):
        wrong = await call(client, "POST", "", 400, json=NIGHTLY | {"cron": "0 25 * * *"})
        assert wrong["error"]["details"]["field"] == "cron"
        assert "the hour '25' is wrong: use 0-23" in str(wrong)
        unknown = await call(client, "POST", "", 422, json=NIGHTLY | {"crom": "@daily"})
        assert "did you mean cron" in str(unknown)


async def test_a_list_can_end_the_next_times_after_some_days() -> None:
    """For its calendar of a week, the web page had 200 days of each daily schedule computed."""
    async with served() as (client, _):
        changes = ({}, {"cron": "@yearly"}, {"time_zone": "UTC"}, {"paused": True})
        for name, change in zip("abcd", changes, strict=True):
            await call(client, "POST", "", 201, json={**NIGHTLY, "name": name, **change})
        listed = (await call(client, "GET", "?next=200&next_days=2"))["schedules"]
        assert [schedule["next"] for schedule in listed] == [
            ["2026-01-02T03:00:00+01:00", "2026-01-03T03:00:00+01:00"],
            ["2027-01-01T00:00:00+01:00"],
            ["2026-01-02T03:00:00+00:00", "2026-01-03T03:00:00+00:00"],
            [],
        ]
