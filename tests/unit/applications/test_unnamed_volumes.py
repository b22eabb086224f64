"""Which unnamed volumes get a claim, what moves into it, and what a rollback keeps mounted."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from decube.applications.compose.files import read_local_paths
from decube.applications.compose.inputs import Inputs
from decube.applications.compose.options import read_options
from decube.applications.compose.project import Findings, Project
from decube.applications.compose.translation import translate
from decube.applications.handover import plan_moves, require_no_lost_files
from decube.applications.names import reference_of
from decube.applications.objects import external_claims
from decube.applications.unnamed_volumes import ImageVolumes, mounts_of, with_claims_in_use
from decube.kit.errors import Conflict, Invalid
from decube.kube.unnamed_volumes import protocol

Json = dict[str, Any]
DATA = ImageVolumes(("/srv/data",))
START_FIRST = {"deploy": {"update_config": {"order": "start-first"}}}
SCRATCH = {"annotations": {protocol.EXCLUDE_VOLUMES: "/srv/data/"}}


def volume(target: str, source: str = "") -> Json:
    return {"volumes": [{"type": "volume", "source": source, "target": target}]}


def run(
    service: Json, image: ImageVolumes | None = DATA, directory: Path = Path("/x")
) -> list[Json]:
    """Return the objects, of which the workload is the last."""
    model = {"name": "shop", "services": {"db": {"image": "db", **service}}}
    project = Project(model | {"volumes": {"my_data": {}}}, directory)
    inputs = Inputs(project, read_options(project), read_local_paths(project), {})
    return translate(inputs._replace(image_volumes={"db": image} if image else {}), Findings())


def kinds_of(workload: Json) -> dict[str, str]:
    mounts = mounts_of(workload["spec"]["template"])
    return {path: mounted.claim[:11] or list(mounted.volume)[1] for path, mounted in mounts.items()}


def pod_of(workload: Json, **unsaved: tuple[str, ...]) -> Json:
    template = workload["spec"]["template"]
    condition = {"type": protocol.UNSAVED, "message": protocol.encode(unsaved)}
    return {
        "metadata": template["metadata"] | {"creationTimestamp": ""},
        "spec": template["spec"] | {"nodeName": "one"},
        "status": {"phase": "Running", "conditions": [condition]},
    }


@pytest.mark.parametrize(
    ("service", "mounts"),
    [
        ({}, {"/srv/data": "db-srv-data"}),
        (volume("/srv/data/"), {"/srv/data": "db-srv-data"}),
        (volume("/srv", "my_data"), {"/srv": "my-data", "/srv/data": "db-srv-data"}),
        (volume("/srv/data/", "my_data"), {"/srv/data": "my-data"}),
        ({"tmpfs": ["/srv/data"]}, {"/srv/data": "emptyDir"}),
        ({"deploy": {"mode": "replicated-job"}}, {"/srv/data": "db-srv-data"}),
    ],
)
def test_a_volume_of_the_image_is_covered_only_at_its_path(service: Json, mounts: Json) -> None:
    assert kinds_of(run(service)[-1]) == mounts


@pytest.mark.parametrize("service", [{"scale": 2}, START_FIRST, SCRATCH])
def test_pods_that_run_side_by_side_have_their_own_directories(service: Json) -> None:
    deployment = run(service)[-1]
    assert kinds_of(deployment) == {"/srv/data": "emptyDir"}
    assert deployment["spec"]["strategy"]["type"] == "RollingUpdate"


def test_written_files_matter_more_than_start_first() -> None:
    deployment = run(START_FIRST, DATA._replace(written=frozenset(DATA.paths)))[-1]
    assert deployment["spec"]["strategy"] == {"type": "Recreate"}


def test_temporary_files_and_build_outputs_get_no_claim(tmp_path: Path) -> None:
    """A claim for node_modules would hide the dependencies of every later image."""
    source = {"type": "bind", "source": str(tmp_path), "target": "/app"}
    volumes = [source, *volume("/app/node_modules")["volumes"], *volume("/app/media")["volumes"]]
    service = {"build": {"context": str(tmp_path)}, "volumes": volumes}
    image = ImageVolumes(("/tmp", "/run/mysqld"))  # noqa: S108
    assert list(kinds_of(run(service, image, tmp_path)[-1])) == ["/app", "/app/media"]


def test_an_image_without_volumes_keeps_its_pods() -> None:
    assert run({}, ImageVolumes())[-1]["spec"] == run({}, None)[-1]["spec"]


@pytest.mark.parametrize(
    ("after", "written", "moves"),
    [
        ({}, (), [("/srv/data", "db-srv-data")]),
        (volume("/srv/data", "my_data"), ("/srv/data",), [("/srv/data", "my-data")]),
        (volume("/srv/data", "my_data"), (), []),
        (SCRATCH, ("/srv/data",), []),
        (None, (), [("/srv/data", "db-srv-data")]),
    ],
)
def test_what_moves_before_a_pod_ends(
    after: Json | None, written: tuple[str, ...], moves: list[tuple[str, str]]
) -> None:
    old = run({}, None)[-1]
    pod = pod_of(old, written=written, unwritten=() if written else DATA.paths)
    planned = plan_moves(old, None if after is None else run(after)[-1], pod)
    assert [(move.path, move.claim[:11]) for move in planned] == moves


def test_no_update_erases_what_replicas_have_written() -> None:
    running = run({"scale": 2}, None)
    pods, update = [pod_of(running[-1], written=DATA.paths)], {"scale": 2, "command": ["new"]}
    with pytest.raises(Conflict, match="the pods of db have written to /srv/data"):
        require_no_lost_files(run(update), pods)
    for remedy in (SCRATCH, {"scale": 1}):
        require_no_lost_files(run(update | remedy), pods)
    require_no_lost_files(running, pods)


def test_a_rollback_keeps_the_claims_of_today() -> None:
    earlier, today = run({}, None), run({"command": ["new"]})
    stored = {reference_of(today[-1]): today[-1]}
    restored = with_claims_in_use(earlier, stored, [], today)
    assert kinds_of(restored[-1]) == {"/srv/data": "db-srv-data"}
    assert restored[-1]["spec"]["strategy"] == {"type": "Recreate"}
    assert not external_claims(restored)
    again = with_claims_in_use(earlier, {"deployment/db": restored[-1]}, [], restored)
    assert again == restored
    assert with_claims_in_use(run(SCRATCH), stored, [], today) == run(SCRATCH)


def test_a_task_keeps_the_claims_of_its_service_in_a_rollback() -> None:
    """It saw an empty directory where its service had the data."""
    task = {"x-decube": {"tasks": {"dump": {"schedule": "@daily", "command": "dump"}}}}
    earlier, today = run(task, None), run({"command": ["new"]})
    restored = with_claims_in_use(earlier, {reference_of(today[-1]): today[-1]}, [], today)
    assert kinds_of(restored[-1]["spec"]["jobTemplate"]) == {"/srv/data": "db-srv-data"}


def test_backups_name_a_volume_as_the_file_does() -> None:
    def annotations(key: str, value: str) -> Json:
        service = volume("/srv/data", "my_data") | {"labels": {f"backups.decube.io/{key}": value}}
        return dict(run(service)[-1]["spec"]["template"]["metadata"]["annotations"])

    assert "my-data/.backup" in annotations("from", "my_data/.backup").values()
    assert "volume-0/.backup" in annotations("from", "volume-0/.backup").values()
    assert "my-data,/x" in annotations("exclude-volumes", "my_data, /x").values()
    for key, value in (("from", "data/.backup"), ("from", "my_data"), ("exclude-volumes", "data")):
        with pytest.raises(Invalid, match=f"io/{key}: .*its volumes are my-data"):
            annotations(key, value)


@pytest.mark.parametrize("image", [ImageVolumes(), None])
def test_a_named_volume_needs_a_shell_only_if_no_node_knows_the_image(
    image: ImageVolumes | None,
) -> None:
    """An image without /bin/sh never started with a named volume."""
    template = run(volume("/data/", "my_data"), image)[-1]["spec"]["template"]
    by_node = protocol.paths_to_fill(template["metadata"]["annotations"])
    has_init = "initContainers" in template["spec"]
    assert (by_node, has_init) == (((), True) if image is None else (("/data",), False))
