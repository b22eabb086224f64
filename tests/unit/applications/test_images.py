"""What the translation makes of a node's report on an image, and of a build's platform."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from tests.unit.applications.test_translation import Json, pod_of

from decube.applications.compose.inputs import Inputs
from decube.applications.compose.options import Options
from decube.applications.compose.project import Findings, Project
from decube.applications.compose.translation import translate
from decube.kit.errors import Invalid
from decube.kube.docker.images import HealthCheck, ImageReport

AWAITED = {
    "db": {"image": "db", "healthcheck": {"timeout": "7s"}},
    "web": {"image": "web", "depends_on": {"db": {"condition": "service_healthy"}}},
}


def workloads(services: Json, **fields: Any) -> Json:  # noqa: ANN401
    project = Project({"name": "shop", "services": services}, Path("/absent"))
    objects = translate(Inputs(project, Options(), {}, {})._replace(**fields), Findings())
    return {obj["metadata"]["name"]: obj for obj in objects if obj["kind"] == "Deployment"}


def test_an_image_that_is_always_pulled_decides_whether_pods_are_replaced() -> None:
    """The command succeeded, and the old image ran until some later restart."""

    def deployed(report: ImageReport) -> Json:
        services = {"web": {"image": "web:1", "pull_policy": "always"}}
        return dict(workloads(services, image_reports={"web": report})["web"])

    (container,) = pod_of(deployed(ImageReport("web:1", "id", "sha256:1")))["containers"]
    assert (container["image"], container["imagePullPolicy"]) == ("web:1@sha256:1", "IfNotPresent")
    first, second = (deployed(ImageReport(id=text)) for text in "ab")
    assert first["spec"]["template"] != second["spec"]["template"]
    assert pod_of(first)["containers"][0]["imagePullPolicy"] == "Always"


def test_an_awaited_service_gets_the_health_check_of_its_image() -> None:
    check = HealthCheck(("CMD", "ping"), interval_ns=2 * 10**9, timeout_ns=10**9, retries=4)
    db = workloads(AWAITED, image_reports={"db": ImageReport("db", health_check=check)})["db"]
    assert pod_of(db)["containers"][0]["readinessProbe"] == {
        "exec": {"command": ["ping"]},
        "periodSeconds": 2,
        "timeoutSeconds": 7,
        "failureThreshold": 4,
    }
    with pytest.raises(Invalid, match=r"services\.db\.healthcheck: `service_healthy` needs one"):
        workloads(AWAITED, image_reports={"db": ImageReport("db", health_check=HealthCheck())})


def test_a_built_image_runs_only_on_nodes_of_its_platform() -> None:
    services = {
        "a": {"build": {"context": "."}, "image": "own"},
        "b": {"image": "own"},
        "c": {"build": {"context": ".", "platforms": ["linux/riscv64"]}},
        "d": {"image": "public"},
    }
    found = workloads(services, default_platform="linux/arm64")
    for name, architecture in {"a": "arm64", "b": "arm64", "c": "riscv64"}.items():
        assert architecture in str(pod_of(found[name])["affinity"]["nodeAffinity"])
    assert "affinity" not in pod_of(found["d"])


def test_without_its_entrypoint_an_image_runs_its_cmd() -> None:
    services = {"web": {"image": "web", "entrypoint": []}}
    web = workloads(services, image_reports={"web": ImageReport("web", command=("serve",))})["web"]
    assert pod_of(web)["containers"][0]["command"] == ["serve"]
    with pytest.raises(Invalid, match=r"services\.web\.entrypoint: add a `command`"):
        workloads(services, image_reports={"web": ImageReport("web")})
