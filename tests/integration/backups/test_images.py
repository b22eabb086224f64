"""A backup has the cluster's images that its objects name, and a restore pushes them again."""

from __future__ import annotations

import os
import shutil
from contextlib import ExitStack
from typing import TYPE_CHECKING

import pytest
from tests.integration.backups.test_servers import SECRET, backups_of
from tests.support.orchestrator.backups import Backups, restic_on_path
from tests.support.orchestrator.image_archives import Images, write_docker_archive
from tests.support.orchestrator.server import Orchestrator
from tests.support.orchestrator.teams import Teams
from tests.support.users import logged_in
from tests.support.waiting import wait_until
from tools.servers import EtcdProcess

from decube.images.server.directory import digest_of
from decube.kube import kinds

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

MIB = 1 << 20


@pytest.fixture(scope="module")
def teams(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Teams]:
    directory = tmp_path_factory.mktemp("server")
    quota = {"DECUBE_ORCHESTRATOR_IMAGE_QUOTA_BYTES": str(2 * MIB)}
    with restic_on_path(directory), Orchestrator(directory, **quota) as server:
        server.ensure_started()
        yield Teams(server)


def push(server: Orchestrator, namespace: str, name: str, *layers: bytes) -> str:
    archive = write_docker_archive(server.directory / f"{name}.tar", layers)
    return Images(server).push(archive, "-n", namespace)


def deploy(server: Orchestrator, namespace: str, *layers: bytes) -> str:
    image = push(server, namespace, "web", *layers)
    server.kubectl("-n", namespace, "create", "deploy", "web", f"--image={image}", "--replicas=0")
    return image


def deployed(server: Orchestrator, namespace: str) -> str:
    path = "jsonpath={.spec.template.spec.containers[0].image}"
    return server.kubectl("-n", namespace, "get", "deployment/web", "-o", path).strip()


def ready(server: Orchestrator, namespace: str) -> list[str]:
    images = Images(server).run("list", "-n", namespace)["images"]
    return [image["reference"] for image in images if image["status"] == "Ready"]


def test_images_come_back_on_new_machines(tmp_path: Path) -> None:
    """The restore succeeded, but no pod could start."""
    (location := tmp_path / "location").mkdir()
    settings = {"DECUBE_SNAPSHOT_LOCATION": str(location), "DECUBE_CLUSTER_SECRET": SECRET}
    for name in ("old", "new"):
        (tmp_path / name).mkdir()
    with restic_on_path(tmp_path):
        with Orchestrator(tmp_path / "old", **settings) as old:
            old.ensure_started()
            old.kubectl("create", "namespace", "shop")
            image = deploy(old, "shop", os.urandom(MIB + 1), b"top")
            push(old, "shop", "unused", b"unused")
            first, second = (Backups(old, "shop").run("create")["id"] for _ in range(2))
        shutil.rmtree(tmp_path / "old")
        packs = "backups/shop/volumes/data/*/*"
        assert sum(file.stat().st_size for file in location.glob(packs)) < 1.5 * MIB
        with Orchestrator(tmp_path / "new", **settings) as new:
            new.ensure_started()
            backups = Backups(new, "shop")
            backups.text("delete", first, "--yes")
            backups.run("restore")
            assert ready(new, "shop") == [deployed(new, "shop")] == [image]
            backups.run("verify")
            next(location.glob("backups/shop/volumes/snapshots/*")).unlink()
            assert "lacks the snapshot of the images" in backups.error("verify", second)


def test_a_copy_gets_its_own_images_within_its_quota(teams: Teams) -> None:
    server, backups = teams.server, backups_of(teams.root, "shop")
    for namespace in ("shop", "copy"):
        server.kubectl("create", "namespace", namespace)
    original = deploy(server, "shop", os.urandom(MIB + 1))
    filler = push(server, "copy", "filler", os.urandom(MIB + 1))
    assert backups.run("create")["images"] == 1
    (error,) = backups.run("restore", "--to-namespace", "copy", is_ok=False)["errors"]
    assert "image_quota_bytes" in error
    assert ready(server, "copy") == [filler]

    backups.run("restore", "--to-namespace", "other")
    assert ready(server, "other") == [copied := deployed(server, "other")]
    assert copied.startswith("decube.internal/other/web@")
    assert copied.partition("@")[2] not in original


def test_a_scratch_copy_leaves_no_image(teams: Teams) -> None:
    server, root = teams.server, teams.add_ordinary_namespace("rehearsed")
    deploy(server, "rehearsed", b"rehearsed")
    server.kubectl("-n", "rehearsed", "scale", "deployment/web", "--replicas=1")
    backups_of(root).run("create")
    failed = backups_of(root).run("verify", "--restore", "--ready-timeout=1s", is_ok=False)
    assert failed["errors"][0] == "not ready after 1 s: deployment/web"  # There is no node.
    assert "decube-verify" not in teams.run("images", "list", "-A")


def test_a_restore_pushes_as_its_user(teams: Teams) -> None:
    server, root = teams.server, teams.add_ordinary_namespace("limited")
    image, layer = deploy(server, "limited", b"limited"), digest_of(b"limited")[7:]
    rules = [
        {"verbs": ["*"], "resources": ["*"], "apiGroups": ["", "apps"]},
        {"verbs": ["get"], "resources": ["backups", "images"], "apiGroups": ["decube"]},
        {"verbs": ["create"], "resources": ["backups/restore"], "apiGroups": ["decube"]},
    ]
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "limited"}
    subjects = [{"kind": "User", "name": "limited"}]
    assert root.create(kinds.ROLES, "limited", rules=rules).is_ok
    assert root.create(kinds.ROLE_BINDINGS, "limited", roleRef=role, subjects=subjects).is_ok
    user = Backups(server, "limited", teams.run("access", "tokens", "create", "limited"))
    backups_of(root).run("create")
    user.run("restore")

    next(server.directory.glob(f"data/images/*/{layer}")).unlink()
    (error,) = user.run("restore", is_ok=False)["errors"]
    assert error.startswith("image web: ")
    assert "forbidden" in error
    backups_of(root).run("restore")
    assert ready(server, "limited") == [image]


def test_a_missing_or_damaged_image_makes_a_backup_partial(teams: Teams) -> None:
    member = teams.add("gaps")
    deploy(teams.server, "gaps", b"intact")
    next(teams.server.directory.glob(f"data/images/*/{digest_of(b'intact')[7:]}")).write_text(
        "broken"
    )
    data = {"image": f"decube.internal/gaps/gone@{digest_of(b'gone')}"}
    assert member.create(kinds.CONFIG_MAPS, "settings", data=data).is_ok
    backup = backups_of(member).run("create", is_ok=False)
    assert (backup["phase"], len(backup["errors"])) == ("Partial", 2)
    assert "of configmap settings is missing" in str(backup["errors"])
    assert "of deployment web: no running server has an intact copy" in str(backup["errors"])


@pytest.mark.slow  # three servers, and a failover
def test_another_leader_restores_the_images_that_the_first_had_to_fetch(tmp_path: Path) -> None:
    with restic_on_path(tmp_path), EtcdProcess(tmp_path) as etcd, ExitStack() as stack:
        etcd.ensure_started()

        def start(name: str) -> Orchestrator:
            (tmp_path / name).mkdir()
            settings = {
                "DECUBE_STORE_BACKEND": "etcd",
                "DECUBE_STORE_ENDPOINTS": etcd.etcd_address,
                "DECUBE_STORE_LEADER_TTL": "5s",
                "DECUBE_CLUSTER_SECRET": SECRET,
                "DECUBE_NODE_ID": name,
            }
            server = stack.enter_context(Orchestrator(tmp_path / name, **settings))
            server.ensure_started()
            return server

        def wait_for_copies(namespace: str) -> None:
            def count() -> int:
                return int(Images(third).run("list", "-n", namespace)["images"][0]["copies"])

            wait_until(lambda: count() == 3, "each server has the image", 60)

        first, _, third = start("a"), start("b"), start("c")
        third.kubectl("create", "namespace", "shop")
        deploy(third, "shop", b"intact")
        wait_for_copies("shop")
        next(first.directory.glob(f"data/images/*/{digest_of(b'intact')[7:]}")).write_text("broken")
        backups = Backups(third, "shop")
        backup = backups.run("create")
        assert (backup["server"], backup["images"]) == ("a", 1)

        first.kill()
        assert Backups(third).run("create")["server"] != "a"
        first.ensure_started()
        wait_for_copies("shop")
        wait_until(lambda: backups.phases()[backup["id"]] == "Succeeded", "its backup", 60)
        # For a few seconds, the leader does not ask a server that has failed to respond.
        verify = ("backups", "verify", backup["id"], "-n", "shop")
        user = logged_in(third, "edit")
        wait_until(lambda: user(*verify).returncode == 0, "the leader reads it", 60)
        backups.run("restore", backup["id"], "--to-namespace", "copy")
        wait_for_copies("copy")
        assert ready(third, "copy") == [deployed(third, "copy")]
