"""An agent follows its registries file and its directory of image archives."""

from __future__ import annotations

import gzip
import json
from typing import TYPE_CHECKING

import pytest
from tests.support.nodes.agent import Cluster, cluster_of_one
from tests.support.nodes.images import Image
from tests.support.nodes.private_registry import private_registry
from tests.support.waiting import wait_until

from decube.kube.kinds import NODES

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = pytest.mark.slow  # a cluster of its own


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with cluster_of_one(tmp_path_factory.mktemp("cluster")) as running:
        yield running


def wait_for_condition(cluster: Cluster, status: str, text: str = "") -> None:
    cluster.objects.wait_for(
        NODES,
        "one",
        lambda node: any(
            (entry["type"], entry["status"]) == ("ImagesDegraded", status)
            and text in entry["message"]
            for entry in node["status"]["conditions"]
        ),
        f"ImagesDegraded is {status}: {text}",
    )


def test_pods_use_the_registries_file_and_its_errors_are_a_condition(
    cluster: Cluster, tmp_path: Path
) -> None:
    (agent,) = cluster.agents
    agent.registries.write_text("mirrors: [docker.io]")
    wait_for_condition(cluster, "True", "registries.yaml: mirrors must be a map")
    cluster.wait_for_event("one", "RegistriesNotApplied")
    with private_registry(tmp_path / "registry", "secret-4711") as registry:
        agent.registries.write_text(json.dumps({"configs": registry.config()}))
        cluster.run_pod("private", containers=[{"name": "main", "image": f"{registry.host}/app:1"}])
        cluster.wait_for_phase("private", "Running")
    wait_for_condition(cluster, "False")
    assert registry.password not in (agent.directory / "log").read_text()


def test_archives_are_imported_and_a_broken_one_fails_alone(cluster: Cluster) -> None:
    (agent,) = cluster.agents
    archive = gzip.compress(Image(("NEW=1",)).archive("localhost/new:1"), compresslevel=1)
    cluster.run_pod("new", containers=[{"name": "main", "image": "localhost/new:1"}])
    cluster.wait_for_event("new", "Failed to pull image")
    agent.images.mkdir()
    (agent.images / "broken.tgz").write_bytes(archive[:-1000])
    (agent.images / "new.tar.gz").write_bytes(archive)
    wait_for_condition(cluster, "True", "broken.tgz: the archive is incomplete")
    cluster.wait_for_phase("new", "Running")
    (agent.images / "broken.tgz").unlink()
    wait_for_condition(cluster, "False")


def test_a_start_imports_only_the_archives_whose_images_are_missing(cluster: Cluster) -> None:
    (agent,) = cluster.agents

    def imports(name: str) -> int:
        return (agent.directory / "log").read_text().count(f'"file": "{name}.tar"')

    agent.stop()
    agent.images.mkdir(exist_ok=True)
    for name in ("kept", "lost"):
        (agent.images / f"{name}.tar").write_bytes(Image((name,)).archive(f"localhost/{name}:1"))
    agent.start()
    wait_until(lambda: imports("lost") == 1, "the archives are imported")
    agent.stop()
    assert not agent.containerd.control("images", "rm", "localhost/lost:1").returncode
    agent.start()
    wait_until(lambda: imports("lost") == 2, "the lost image is imported again")
    assert imports("kept") == 1
