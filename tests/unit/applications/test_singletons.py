"""The translation of a service that must never run twice."""

from __future__ import annotations

import pytest
from tests.unit.applications.test_translation import Json, run

from decube.kit.errors import Invalid
from decube.kube.fencing.marks import singleton_of

SINGLETON = {"x-decube": {"singleton": True}}


def test_a_singleton_has_a_name_and_stops_before_its_successor_starts() -> None:
    objects = run({"cron": SINGLETON, "web": {}})[0]
    spec = objects["deployment/cron"]["spec"]
    assert (singleton_of(spec["template"]), spec["strategy"]) == ("shop.cron", {"type": "Recreate"})
    assert not singleton_of(objects["deployment/web"]["spec"]["template"])


@pytest.mark.parametrize(
    ("service", "message"),
    [
        ({"scale": 2}, "a singleton has one replica"),
        ({"deploy": {"mode": "global"}}, "a singleton has one replica"),
        ({"network_mode": "host"}, "a pod in its node's network cannot be cut off"),
        ({"runtime": "runsc"}, "another runtime may bypass"),
    ],
)
def test_what_would_defeat_the_fence_is_an_error(service: Json, message: str) -> None:
    with pytest.raises(Invalid, match=rf"services\.cron\.x-decube\.singleton: {message}"):
        run({"cron": SINGLETON | service})


def test_a_task_runs_beside_its_singleton_but_not_with_its_command() -> None:
    def translate(task: Json) -> Json:
        return run({"cron": {"x-decube": {"singleton": True, "tasks": {"clean": task}}}})[0]

    cron_job = translate({"schedule": "@daily", "command": "clean"})["cronjob/cron-clean"]
    assert not singleton_of(cron_job["spec"]["jobTemplate"]["spec"]["template"])
    with pytest.raises(Invalid, match="must not run twice, because it is a singleton"):
        translate({"schedule": "@daily"})
