"""`decube deploy` runs a Compose file on real nodes."""

from __future__ import annotations

import json
import os
import threading
import urllib.request
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.nodes.containerd import IMAGE
from tests.support.nodes.images import Image
from tests.support.nodes.machines import cluster_of_machines
from tests.support.nodes.traefik import write_traefik_archive
from tests.support.orchestrator.backups import restic_on_path
from tests.support.tools import require
from tests.support.users import logged_in
from tests.support.waiting import wait_until
lazy from tests.support.cli import Cli

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path
    from subprocess import CompletedProcess

    from tests.support.cli import InnerCli
    from tests.support.nodes.agent import Cluster

# Each service exits at once unless its dependency's condition holds. The database declares no port,
# and its volume covers /etc, so that it has the file passwd only if it was filled from the image.
COMPOSE = """
name: shop
x-common: &common {image: "IMAGE", stop_grace_period: 1s}
services:
  db:
    <<: *common
    command: [sh, -c, 'sleep 1; mkdir ${WEB}; echo start >>/etc/starts; httpd -fp 5432 -h /etc']
    volumes: ["data:/etc"]
    healthcheck: {test: "test $$(echo $$$$ | wc -l) = 1 && test -d ${WEB}", interval: 1s}
  migrate:
    <<: *common
    command: [sh, -c, 'sh /fetch passwd | grep root && sleep 1 && echo migrated > /data/schema']
    volumes: ["data:/data", "./fetch:/fetch:ro"]
    depends_on: {db: {condition: service_healthy}}
  web:
    <<: *common
    entrypoint: [sh, -c]
    command:
    - >-
      sh /fetch schema | grep migrated || exit 3; ${START:-true};
      echo "$$(cat /run/secrets/word) $$VERSION" > /tmp/index.html; exec httpd -f -p 80 -h /tmp
    environment: {VERSION: "${VERSION} $$(HOME)"}
    secrets: [word]
    volumes: ["./fetch:/fetch:ro"]
    ports: ["8088:80"]
    deploy: {update_config: {monitor: 1s}}
    depends_on: {migrate: {condition: service_completed_successfully}}
volumes: {data: }
secrets: {word: {file: ./word.txt}}
""".replace("IMAGE", IMAGE)
# Debian's static busybox resolves names only in nslookup.
FETCH = """address=$(nslookup -type=a db.shop.svc.cluster.local | awk '/^Address: /{print $2}')
grep -q 'search shop.svc.cluster.local' /etc/resolv.conf || exit 1
printf "GET /$1 HTTP/1.0\\r\\n\\r\\n" | nc $address 5432
"""


class Shop:
    """The application's directory, its cluster, and a user with `edit` or `cluster-admin`."""

    def __init__(self, cluster: Cluster, directory: Path, *, is_admin: bool = False) -> None:
        self.cluster, self._directory = cluster, directory
        self._path = path = f"{require('decube-compose').parent}{os.pathsep}{os.environ['PATH']}"
        if is_admin:
            self.cli = logged_in(cluster, "cluster-admin").with_variables(PATH=path)
        else:
            cluster.kubectl("create", "namespace", "shop")
            self.cli = logged_in(cluster, "edit", "shop").with_variables(PATH=path)
        self.url = f"http://{cluster.agents[0].machine.address}:8088"  # type: ignore[union-attr]
        directory.mkdir()
        for name, text in {"compose.yaml": COMPOSE, "fetch": FETCH, "word.txt": "hello"}.items():
            (directory / name).write_text(text)

    def pipeline(self) -> InnerCli:
        """Return a user with the role `deploy`."""
        return logged_in(self.cluster, "deploy", "shop").with_variables(PATH=self._path)

    def deploy(self, variables: str, *flags: str) -> CompletedProcess[str]:
        (self._directory / ".env").write_text(f"WEB=/tmp/w\nSTART=\n{variables}")
        file = str(self._directory / "compose.yaml")
        return self.cli("deploy", "-f", file, "--timeout", "3m", "--variables", "local", *flags)

    def page(self) -> str:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        request = urllib.request.Request(self.url, headers={"Host": "shop.test"})  # noqa: S310
        try:
            with opener.open(request, timeout=10) as response:
                return str(response.read().decode().strip())
        except OSError as error:
            return repr(error)

    def objects(self, kinds: str) -> list[dict[str, Any]]:
        return list(json.loads(self.cli("get", kinds, "-n", "shop", "-o", "json").stdout)["items"])

    def start(self) -> None:
        done = self.deploy("VERSION=one")
        assert done.stdout == f"revision 1 of shop is running at {self.url}\n", done.stderr
        wait_until(lambda: self.page() == "hello one $(HOME)", "the port is published")

    @contextmanager
    def under_load(self) -> Iterator[set[str]]:
        pages, stop = set[str](), threading.Event()

        def request() -> None:
            while not stop.wait(0.02):
                pages.add(self.page())

        thread = threading.Thread(target=request)
        thread.start()
        try:
            yield pages
        finally:
            stop.set()
            thread.join()


def test_services_start_in_order_and_reach_each_other_by_name(tmp_path: Path) -> None:
    with cluster_of_machines(tmp_path, ("one",)) as cluster:
        shop = Shop(cluster, tmp_path / "shop")
        shop.start()
        before = [obj["metadata"]["uid"] for obj in shop.objects("pods")]
        assert shop.deploy("VERSION=one").stdout.startswith("revision 1 of shop is running")
        assert [obj["metadata"]["uid"] for obj in shop.objects("pods")] == before
        assert "ready" in shop.cli("apps", "list", "-n", "shop").stdout
        assert "root:x:0" in shop.cli("apps", "logs", "shop", "migrate").stdout
        assert "-c selects" not in shop.cli("apps", "logs", "shop").stderr  # It has no such option.
        lookup = ("exec", "-n", "shop", "deploy/web", "--", "nslookup", "-type=a", "shop-db-1.")
        wait_until(lambda: "Name:" in shop.cli(*lookup, "127.0.0.11").stdout, "it resolves")

        broken = COMPOSE.replace("sleep 1 && echo migrated", "echo no table && exit 4; echo")
        (tmp_path / "shop/compose.yaml").write_text(broken)
        failed = shop.deploy("VERSION=two")
        assert "migrate failed" in failed.stderr
        assert "  no table\n" in failed.stderr
        assert shop.page() == "hello one $(HOME)"


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_no_request_fails_in_deployments_and_volumes_survive(tmp_path: Path) -> None:
    with cluster_of_machines(tmp_path, ("one", "two")) as cluster:
        shop = Shop(cluster, tmp_path / "shop")
        shop.start()
        with shop.under_load() as pages:
            assert shop.deploy("VERSION=two").returncode == 0
            wait_until(lambda: shop.page() == "hello two $(HOME)", "the new version responds")
            failed = shop.deploy("VERSION=three\nSTART='echo no licence; exit 9'")
            assert "web failed: it exits with code 9" in failed.stderr
            assert "  no licence\n" in failed.stderr
            assert "Readiness probe" not in failed.stderr
            assert "revision 2 is running" in failed.stderr
            assert shop.cli("apps", "status", "shop").returncode == 0
            assert shop.cli("apps", "rollback", "shop").stdout.startswith("revision 4 ")
            wait_until(lambda: len(shop.objects("pods")) == 3, "the old pods are gone")
        assert pages == {"hello one $(HOME)", "hello two $(HOME)"}
        assert shop.page() == "hello one $(HOME)"

        assert "keeps its data" in shop.cli("apps", "remove", "shop").stdout
        wait_until(lambda: not shop.objects("pods"), "the pods are gone")
        shop.start()
        starts = shop.cli("exec", "-n", "shop", "deploy/db", "--", "cat", "/etc/starts")
        assert starts.stdout == "start\nstart\n"
        assert shop.cli("apps", "remove", "shop", "--volumes").returncode != 0
        assert shop.cli("apps", "remove", "shop", "--volumes", "--yes").returncode == 0
        wait_until(lambda: not shop.objects("pvc"), "the volume is gone")


SINGLE = """
name: shop
services:
  NAME:
    image: docker.io/library/shop:1
    user: app:staff
    stop_grace_period: 3s
    command:
    - sh
    - -c
    - >-
      trap 'sleep 1; echo stop >>/data/log; exit' TERM;
      echo start $$(id -u):$$(id -g) >>/data/log; sleep 1000 & wait
    volumes: ["data:/data"]
volumes: {data: }
"""


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_a_service_with_a_volume_never_runs_twice(tmp_path: Path) -> None:
    users = {"etc/passwd": b"app:x:70:70::/:/bin/sh\n", "etc/group": b"staff:x:50:\n"}
    with cluster_of_machines(tmp_path, ("one",)) as cluster:
        cluster.agents[0].images.mkdir()
        archive = Image(files=users).archive("docker.io/library/shop:1")
        (cluster.agents[0].images / "shop.tar").write_bytes(archive)
        shop = Shop(cluster, tmp_path / "shop")

        def deploy(name: str) -> CompletedProcess[str]:
            (tmp_path / "shop/compose.yaml").write_text(SINGLE.replace("NAME", name))
            return shop.deploy("", "--yes")

        def log() -> str:
            return shop.cli("exec", "-n", "shop", "deploy/renamed", "--", "cat", "/data/log").stdout

        wait_until(lambda: deploy("db").returncode == 0, "the node has imported the image", 90)
        assert deploy("renamed").returncode == 0
        names = [obj["metadata"]["name"] for obj in shop.objects("deploy,svc")]
        assert names == ["renamed", "renamed", "renamed-address"]
        pod = shop.objects("pods")[0]["metadata"]["name"]
        assert shop.cli("delete", "pod", pod, "-n", "shop").returncode == 0
        wait_until(lambda: log().count("start") == 3, "the successor runs", 90)
        assert log() == "stop\n".join(["start 70:50\n"] * 3)


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_a_domain_is_served_without_a_gap(tmp_path: Path) -> None:
    archive = write_traefik_archive(tmp_path)
    with cluster_of_machines(tmp_path, ("one",)) as cluster:
        cluster.agents[0].images.mkdir()
        archive.rename(cluster.agents[0].images / archive.name)
        shop = Shop(cluster, tmp_path / "shop", is_admin=True)
        done = shop.deploy(
            "VERSION=one", "--domain=shop.test", "--certificate=none", "--enable-ingress"
        )
        assert done.stdout == "revision 1 of shop is running at http://shop.test\n", done.stderr
        shop.url = shop.url.removesuffix(":8088")
        assert shop.page() == "hello one $(HOME)"
        with shop.under_load() as pages:
            assert shop.deploy("VERSION=two").stdout.endswith(" at http://shop.test\n")
            assert shop.deploy("VERSION=three\nSTART='exit 9'").returncode != 0
            wait_until(lambda: len(shop.objects("pods")) == 3, "the old pods are gone")
        assert pages == {"hello one $(HOME)", "hello two $(HOME)"}

        administrator, shop.cli = shop.cli, shop.pipeline()  # It may not read the certificate.
        done = shop.deploy("VERSION=two", "--certificate", "auto")
        assert done.stdout.endswith(" at https://shop.test\n"), done.stderr
        assert shop.deploy("VERSION=two").returncode == 0
        assert "shop.test-tls" in administrator.succeed("get", "secrets", "-n", "shop")


@contextmanager
def built_shop(tmp_path: Path, *, is_admin: bool = False) -> Iterator[tuple[Shop, Cli]]:
    """Run a node, in the directory `shop` with a Dockerfile that serves its `index.html`."""
    builder, policy = tmp_path / "buildah", tmp_path / ".config/containers/policy.json"
    policy.parent.mkdir(parents=True)
    policy.write_text(json.dumps({"default": [{"type": "insecureAcceptAnything"}]}))
    storage = f"--root {tmp_path}/root --runroot {tmp_path}/run --storage-driver vfs"
    builder.write_text(f'#!/bin/sh\nHOME={tmp_path} exec {require("buildah")} {storage} "$@"\n')
    builder.chmod(0o755)
    with cluster_of_machines(tmp_path, ("one",)) as cluster, pytest.MonkeyPatch.context() as patch:
        shop, context = Shop(cluster, tmp_path / "unused", is_admin=is_admin), tmp_path / "shop"
        Image().unpack(context / "base")
        (context / "Dockerfile").write_text(
            "FROM scratch\nCOPY base /\nCOPY index.html /www/\nEXPOSE 8088\n"
            'CMD ["/bin/httpd", "-fp", "8088", "-h", "/www"]\n'
        )
        patch.chdir(context)
        cli = shop.cli if is_admin else shop.pipeline()
        yield shop, cli.with_variables(DECUBE_BUILDER=str(builder)).in_own_process()


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_a_lone_dockerfile_is_built_and_a_change_sends_one_layer(tmp_path: Path) -> None:
    """The role `deploy` suffices to push the image, and to find its `VOLUME`."""
    with built_shop(tmp_path) as (shop, cli):
        with (tmp_path / "shop/Dockerfile").open("a") as dockerfile:
            dockerfile.write("VOLUME /data\n")
        for version, sent in (("one", 2), ("two", 1)):
            (tmp_path / "shop/index.html").write_text(version)
            done = cli("deploy")
            assert f"web: sent {sent} of 2 layers" in done.stderr
            assert done.stdout.endswith(":8088\n"), done.stderr
            assert done.stdout.startswith(f"revision {3 - sent} ")
            assert len(shop.objects("persistentvolumeclaims")) == 1
            wait_until(lambda version=version: shop.page() == version, "it responds")  # type: ignore[misc]
        assert cli("apps", "rollback", "shop").returncode == 0
        wait_until(lambda: shop.page() == "one", "the first image responds")


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_a_built_application_runs_again_from_its_backup(tmp_path: Path) -> None:
    with restic_on_path(tmp_path), built_shop(tmp_path, is_admin=True) as (shop, cli):

        def run(*arguments: str) -> str:
            done = cli(*arguments)
            assert done.returncode == 0, done.stdout + done.stderr
            return done.stdout

        def deploy(version: str) -> str:
            (tmp_path / "shop/index.html").write_text(version)
            return run("deploy")

        def wait_until_it_serves(version: str) -> None:
            wait_until(lambda: shop.page() == version, f"version {version} responds", 120)

        def delete(namespace: str) -> None:
            run("delete", "namespace", namespace)
            wait_until(lambda: cli("get", "namespace", namespace).returncode, "it is gone", 120)
            run("images", "remove", "--orphaned", "--yes")

        deploy("one")
        run("backups", "create", "-n", "shop")
        delete("shop")
        run("backups", "restore", "-n", "shop")
        wait_until_it_serves("one")
        wait_until(lambda: cli("apps", "status", "shop").returncode == 0, "it is ready", 60)
        assert deploy("two").startswith("revision 2 of shop is running")
        wait_until_it_serves("two")
        run("apps", "rollback", "shop")
        wait_until_it_serves("one")

        # Under another name the images have other digests, so the node cannot have them already.
        run("backups", "create", "-n", "shop")
        delete("shop")
        restore = ("backups", "restore", "-n", "shop", "--to-namespace", "copy")
        (port,) = json.loads(run(*restore, "-o", "json"))["held_back"]
        run(*restore, "--object", port, "--overwrite", "--yes")
        held = cli("apps", "status", "shop", "-n", "copy")
        assert (held.returncode, "decube backups start -n copy" in held.stdout) == (7, True)
        run("backups", "start", "-n", "copy")
        wait_until_it_serves("one")
        run("apps", "rollback", "shop", "-n", "copy")
        wait_until_it_serves("two")
