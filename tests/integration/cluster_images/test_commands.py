"""`decube images` with a real server: transfers, permissions, limits and invalid input."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.image_archives import Images, image_config, write_docker_archive
from tests.support.orchestrator.server import Orchestrator
from tests.support.orchestrator.teams import Member, Teams, workload_spec
from tests.support.users import logged_in
from tests.support.waiting import wait_until

from decube.images.server.directory import digest_of
from decube.kube import kinds

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

MIB = 1 << 20


@pytest.fixture(scope="module")
def teams(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Teams]:
    limits = {
        "DECUBE_ORCHESTRATOR_IMAGE_BYTES_MAX": str(4 * MIB),
        "DECUBE_ORCHESTRATOR_IMAGE_QUOTA_BYTES": str(5 * MIB),
    }
    with Orchestrator(tmp_path_factory.mktemp("server"), **limits) as server:
        server.ensure_started()
        yield Teams(server)


def test_only_missing_layers_are_sent(teams: Teams, tmp_path: Path) -> None:
    images, base = Images(teams.server, teams.add("shop").token), os.urandom(3 * MIB)

    def push(top: bytes) -> tuple[int, int, str]:
        archive = write_docker_archive(tmp_path / "web.tar", [base, top])
        pushed = images.run("push", str(archive), "-n", "shop")
        return pushed["layers_sent"], pushed["bytes_sent"] // MIB, pushed["reference"]

    first, second, third = push(b"one"), push(b"two"), push(b"two")
    assert (first[:2], second[:2], third[:2]) == ((2, 3), (1, 0), (0, 0))
    assert first[2].startswith("decube.internal/shop/web@sha256:")
    assert first[2] != second[2] == third[2]
    listed = images.run("list", "-n", "shop")["images"]
    assert [image["reference"] for image in listed] == [second[2], first[2]]


def test_a_team_gets_nothing_of_another(teams: Teams, tmp_path: Path) -> None:
    red, blue = teams.add("red"), teams.add("blue")
    archive = write_docker_archive(tmp_path / "app.tar", [b"private"])
    reference = Images(teams.server, red.token).push(archive, "-n", "red")
    digest, layer = reference.partition("@")[2], digest_of(b"private")
    of_blue = Images(teams.server, blue.token)
    for command in (("list",), ("list", "-A"), ("push", str(archive))):
        assert "forbidden" in of_blue.error(*command, "-n", "red")
    assert "forbidden" in of_blue.error("remove", "--orphaned", "--yes")
    for method, path in (("GET", ""), ("DELETE", ""), ("GET", f"/{layer}")):
        assert blue.send(method, f"/decube/v1/images/red/{digest}{path}").is_denied()
        assert blue.send(method, f"/decube/v1/images/blue/{digest}{path}").status == 404
    push = {"name": "app", "config": image_config(b"private")}
    assert blue.send("POST", "/decube/v1/images/blue", push).body["missing"] == [layer]
    assert digest not in of_blue.push(archive, "-n", "blue")
    anonymous = blue._replace(token="")
    assert anonymous.send("GET", "/decube/v1/images/blue").status in (401, 403)


def test_an_image_that_a_rollback_needs_is_not_removed(teams: Teams, tmp_path: Path) -> None:
    member = teams.add("old")
    images = Images(teams.server, member.token)
    reference = images.push(write_docker_archive(tmp_path / "a.tar", [b"old"]), "-n", "old")
    spec = workload_spec(0, containers=[{"name": "main", "image": reference}])
    assert member.create(kinds.REPLICA_SETS, "web-1", spec=spec).is_ok
    assert "needed by the ReplicaSet web-1" in images.error("remove", "a", "-n", "old", "--yes")
    assert member.delete(kinds.REPLICA_SETS, "web-1").is_ok
    images.run("remove", reference, "-n", "old", "--yes")
    assert images.states("-n", "old") == {}


def test_a_new_namespace_does_not_inherit_images(teams: Teams, tmp_path: Path) -> None:
    images, root = Images(teams.server), teams.root
    teams.add_ordinary_namespace("gone")
    images.push(write_docker_archive(tmp_path / "left.tar", [b"left"]), "-n", "gone")
    assert root.delete(kinds.NAMESPACES, "gone").is_ok
    wait_until(lambda: root.get(kinds.NAMESPACES, "gone")["kind"] == "Status", "it is deleted")
    teams.add_ordinary_namespace("gone")
    assert images.states("-n", "gone") == {}
    assert images.states("-A")["left"] == ("Orphaned", 1)
    removed = Images(teams.server, role="cluster-admin").run("remove", "--orphaned", "--yes")
    assert [row["name"] for row in removed["images"]] == ["left"]
    assert "left" not in images.states("-A")


def test_size_and_quota_are_limited_and_a_removal_frees_space(teams: Teams, tmp_path: Path) -> None:
    images = Images(teams.server)
    large = write_docker_archive(tmp_path / "large.tar", [bytes(4 * MIB + 1)])
    assert "orchestrator.image_bytes_max" in images.error("push", str(large))
    images.push(write_docker_archive(tmp_path / "a.tar", [b"a" * 3 * MIB]))
    second = write_docker_archive(tmp_path / "b.tar", [b"b" * 3 * MIB])
    assert "orchestrator.image_quota_bytes" in images.error("push", str(second))
    images.run("remove", "a", "--yes")
    blob = digest_of(b"a" * 3 * MIB).removeprefix("sha256:")
    directory = teams.server.directory / "data" / "images"
    wait_until(lambda: not list(directory.glob(f"*/{blob}")), "the layer is deleted")
    images.push(second)


def test_all_namespaces_share_a_quota(tmp_path: Path) -> None:
    with Orchestrator(
        tmp_path, DECUBE_ORCHESTRATOR_IMAGE_CLUSTER_QUOTA_BYTES=str(3 * MIB)
    ) as server:
        server.ensure_started()
        images, archive = Images(server), write_docker_archive(tmp_path / "a.tar", [bytes(2 * MIB)])
        assert images.push(archive) == images.push(archive), "a repeated push needs no room"
        assert "image_cluster_quota_bytes" in images.error(
            "push", str(archive), "-n", "kube-system"
        )
        assert images.states("-n", "kube-system") == {}
        assert [row["name"] for row in images.run("list", "-A")["images"]] == ["a"]
        completed = logged_in(server, "view").in_own_process()
        assert completed("__complete", "words", "images", "remove", "").stdout == "a\n"


@pytest.mark.slow  # Servers compare their files with the store every ten seconds.
def test_an_image_outlives_the_restore_of_an_earlier_snapshot(tmp_path: Path) -> None:
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        administrator, images = logged_in(server, "cluster-admin"), Images(server)
        assert administrator("snapshots", "create", "before").returncode == 0
        images.push(write_docker_archive(tmp_path / "later.tar", [b"later"]))
        assert administrator("snapshots", "restore", "before", "--yes").returncode == 0
        wait_until(lambda: images.states() == {"later": ("Recovered", 1)}, "it is recovered")


def test_the_leader_collects_an_unused_image(tmp_path: Path) -> None:
    with Orchestrator(tmp_path, DECUBE_ORCHESTRATOR_IMAGE_RETENTION="1s") as server:
        server.ensure_started()
        images = Images(server)
        images.push(write_docker_archive(tmp_path / "unused.tar", [b"unused"]))
        directory = tmp_path / "data" / "images"
        wait_until(lambda: not list(directory.glob("*/*")), "its files are deleted")
        assert images.states() == {}


def test_invalid_input_is_named(teams: Teams, tmp_path: Path) -> None:
    images = Images(teams.server)
    archive = write_docker_archive(tmp_path / "ok.tar", [b"content"])
    (tmp_path / "text.tar").write_text("no archive")
    (tmp_path / "forged.tar").write_bytes(archive.read_bytes().replace(b"content", b"changed"))
    for arguments, message in (
        ((tmp_path / "text.tar",), "is not an image archive"),
        ((tmp_path / "none.tar",), "does not exist"),
        ((tmp_path / "forged.tar",), "has another digest"),
        ((archive, "--name", "Web"), "is not the name of an image"),
        ((archive, "-n", "nowhere"), 'namespaces "nowhere" not found'),
        ((archive, "--target", "test"), "need a directory"),
        ((tmp_path, "--name", "a", "--builder", tmp_path / "podman"), "install Docker, Podman"),
    ):
        assert message in images.error("push", *map(str, arguments))
    assert "has no image none" in images.error("remove", "none", "--yes")
    push = {"name": "a", "config": {**image_config(), "rootfs": {"diff_ids": ["../x"]}}}
    assert teams.root.send("POST", "/decube/v1/images/default", push).status == 400


def test_an_empty_list_points_to_other_namespaces(teams: Teams) -> None:
    """After `decube deploy`, which uses a namespace of its own, it showed only a header."""
    teams.add_ordinary_namespace("empty")
    done = logged_in(teams.server, "view")("images", "list", "-n", "empty")
    assert done.returncode == 0
    assert "no images in the namespace empty\n  -A shows all" in done.stderr


@pytest.mark.slow
def test_only_its_team_sees_the_problem_of_an_image(teams: Teams, tmp_path: Path) -> None:
    """Without access control on the REST port, every team saw the names of all missing images."""
    owner, neighbour = teams.add("owner"), teams.add("neighbour")
    archive = write_docker_archive(tmp_path / "lost.tar", [b"lost"])
    Images(teams.server, owner.token).push(archive, "-n", "owner")
    layer = digest_of(b"lost").removeprefix("sha256:")
    next((teams.server.directory / "data" / "images").rglob(f"*{layer}")).unlink()

    def reasons(member: Member) -> list[str]:
        problems = member.send_to_rest_port("GET", "/problems").body["problems"]
        return [problem["reason"] for problem in problems if problem["source"] == "images"]

    wait_until(lambda: reasons(owner) == ["ImageMissing"], "the image is missing", 120)
    assert reasons(neighbour) == []
