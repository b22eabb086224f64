"""`x-decube: {replicated: true}` on the volumes of a Compose file."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from decube.applications.compose.files import read_local_paths
from decube.applications.compose.inputs import Inputs
from decube.applications.compose.options import read_options
from decube.applications.compose.project import Findings, Project
from decube.applications.compose.translation import translate
from decube.applications.unnamed_volumes import ImageVolumes
from decube.kit.errors import Invalid
from decube.kube.replicated_volumes import wants_copy

REPLICATED = {"x-decube": {"replicated": True}}


def claims(volumes: dict[str, Any], **service: object) -> list[bool]:
    """Return for each claim whether it wants a copy. The image has a `VOLUME` too."""
    mounts = [{"type": "volume", "source": name, "target": f"/{name}"} for name in volumes]
    services = {"db": {"image": "db", "volumes": mounts, **service}}
    project = Project({"name": "shop", "services": services, "volumes": volumes}, Path("/x"))
    inputs = Inputs(project, read_options(project), read_local_paths(project), {})
    inputs = inputs._replace(image_volumes={"db": ImageVolumes(("/srv/logs",))})
    objects: list[Any] = translate(inputs, Findings())
    return [wants_copy(found) for found in objects if found["kind"] == "PersistentVolumeClaim"]


def test_the_unnamed_volumes_of_a_service_follow_its_named_one() -> None:
    assert claims({"data": {}}) == [False, False]
    assert claims({"data": REPLICATED}) == [True, True]
    assert claims({"data": {"x-decube": {"storage_class": "replicated"}}}) == [True, True]


@pytest.mark.parametrize(
    ("volumes", "service", "message"),
    [
        ({"data": REPLICATED, "wal": {}}, {}, "wal would keep the service from failing over"),
        ({"data": REPLICATED}, {"network_mode": "host"}, "publish its ports instead"),
        ({"data": REPLICATED | {"external": True}}, {}, "annotate that claim"),
    ],
)
def test_a_service_that_could_not_fail_over_is_rejected(
    volumes: dict[str, Any], service: dict[str, Any], message: str
) -> None:
    with pytest.raises(Invalid, match=message):
        claims(volumes, **service)
