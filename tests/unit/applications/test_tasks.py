"""The translation of scheduled tasks, and the scaling of services."""

from __future__ import annotations

from typing import Any

import pytest
from tests.unit.applications.test_translation import DATA, Json, pod_of, port, run

from decube.applications.objects import Application
from decube.applications.one_off_runs import OneOffRun
from decube.applications.scaling import plan_scale
from decube.kit.errors import Invalid

NIGHTLY = {"schedule": "0 3 * * *", "command": "clean --all 'a b'", "time_zone": "Europe/Berlin"}


def translate(service: Json, task: Json = NIGHTLY, name: str = "clean") -> Json:
    return run({"web": service | {"x-decube": {"tasks": {name: task}}}})[0]


def test_a_task_has_the_image_variables_and_mounts_of_its_service() -> None:
    objects = translate({"environment": {"A": "1"}, "volumes": [DATA], "entrypoint": ["manage"]})
    spec = objects["cronjob/web-clean"]["spec"]
    assert (spec["timeZone"], spec["concurrencyPolicy"]) == ("Europe/Berlin", "Forbid")
    task, service = pod_of(spec["jobTemplate"]), pod_of(objects["deployment/web"])
    for field in ("image", "envFrom", "volumeMounts", "command"):
        assert task["containers"][0][field] == service["containers"][0][field]
    assert task["containers"][0]["args"] == ["clean", "--all", "a b"]
    assert task["volumes"] == service["volumes"]
    assert "podAntiAffinity" not in task["affinity"]
    assert "hostname" not in task


def test_no_service_or_workload_selects_the_pod_of_a_task() -> None:
    objects = translate({"ports": [port(80, 8000)]})
    labels = objects["cronjob/web-clean"]["spec"]["jobTemplate"]["spec"]["template"]["metadata"]
    selectors = [obj["spec"]["selector"] for obj in objects.values() if obj["kind"] == "Service"]
    selectors.append(objects["deployment/web"]["spec"]["selector"]["matchLabels"])
    assert len(selectors) > 2
    assert not any(selector.items() <= labels["labels"].items() for selector in selectors)


def test_without_an_entrypoint_the_command_of_a_task_replaces_that_of_the_service() -> None:
    objects = translate({"entrypoint": [], "command": ["serve"]})
    (container,) = pod_of(objects["cronjob/web-clean"]["spec"]["jobTemplate"])["containers"]
    assert (container["command"], container.get("args")) == (["clean", "--all", "a b"], None)


@pytest.mark.parametrize(
    ("name", "change", "message"),
    [
        ("clean", {"schedule": "nightly"}, 'tasks.clean: "nightly" is not a schedule'),
        ("clean", {"command": "echo '"}, "tasks.clean: its command cannot be split"),
        ("clean", {"timeout": "0s"}, "tasks.clean: its timeout must be positive"),
        ("clean", {"timeout": "soon"}, "tasks.clean: .*soon"),
        ("clean", {"timezone": "UTC"}, "services.web.x-decube: .*unknown field `timezone`"),
        ("Clean up", {}, "its name may have"),
        ("c" * 60, {}, "more than 63 characters"),
    ],
)
def test_an_invalid_task_is_an_error_with_its_key(name: str, change: Json, message: str) -> None:
    with pytest.raises(Invalid, match=message):
        translate({}, NIGHTLY | change, name)


def test_a_service_that_must_not_run_twice_cannot_be_scaled_up() -> None:
    deployment = run({"db": {"volumes": [DATA]}})[0]["deployment/db"]
    deployment["metadata"]["uid"] = "1"
    assert plan_scale(deployment, 0, 1)["spec"] == {"replicas": 0}
    with pytest.raises(Invalid, match="db can have only one replica"):
        plan_scale(deployment, 2, 1)


@pytest.mark.parametrize(
    ("mount", "volume"),
    [
        (DATA, {}),
        ({"type": "volume", "target": "/data"}, {}),
        (DATA, {"driver_opts": {"type": "nfs", "o": "addr=nas", "device": ":/a"}}),
    ],
)
def test_a_service_that_must_run_alone_needs_another_command(mount: Json, volume: Json) -> None:
    """A run or a task without a command started a second database on the files of the first."""
    db, volumes = {"volumes": [mount]}, {"data": volume}
    workload = run({"db": db}, volumes=volumes)[0]["deployment/db"]
    unused: Any = None
    application = Application(unused, "shop", "shop")
    OneOffRun(application, workload, ["psql"], 1)
    with pytest.raises(Invalid, match="db must not run twice") as raised:
        OneOffRun(application, workload, [], 1)
    assert "decube apps exec db" in str(raised.value.details["hint"])
    with pytest.raises(Invalid, match=r"tasks\.again: it needs a command.*apps exec"):
        run(
            {"db": db | {"x-decube": {"tasks": {"again": {"schedule": "@daily"}}}}}, volumes=volumes
        )


@pytest.mark.parametrize("service", [{"scale": 2}, {"deploy": {"mode": "replicated-job"}}])
def test_replicas_and_migrations_can_repeat_their_own_command(service: Json) -> None:
    assert "cronjob/web-clean" in translate({"volumes": [DATA]} | service, {"schedule": "@daily"})
