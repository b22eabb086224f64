"""The guides to Compose files, images and HTTPS work on a real node, with Pebble as the CA."""

from __future__ import annotations

import shlex
from contextlib import ExitStack
from typing import TYPE_CHECKING, NamedTuple

import pytest
from tests.support.manual.guide import Guide
from tests.support.network.pebble import Pebble, running_pebble
from tests.support.nodes.builders import private_builder
from tests.support.nodes.images import Image
from tests.support.nodes.machines import cluster_of_machines, create, deployment
from tests.support.nodes.traefik import write_traefik_archive
from tests.support.orchestrator.https import ingress

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.manual.terminals import Terminal
    from tests.support.nodes.agent import Cluster

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
HOSTS = ("shop.example.com", "web.example.com", "wiki.internal")
DOCKERFILE = 'FROM scratch\nCOPY base /\nCMD ["/bin/httpd", "-fp", "8000", "-h", "/www"]\n'


class Site(NamedTuple):
    cluster: Cluster
    pebble: Pebble
    builder: Path

    def open_terminal(self, guide: Guide, role: str = "cluster-admin") -> Terminal:
        """Return the terminal of a user, in a directory with a Dockerfile."""
        tools = ("decube-compose", "kubectl")
        machine = guide.add_laptop(self.cluster, role, *tools, network=self.cluster.network)
        Image(files={"www/index.html": b"hello"}).unpack(machine.home / "base")
        (machine.home / "Dockerfile").write_text(DOCKERFILE)
        (machine.home / "pebble.pem").write_text(self.pebble.root())
        (machine.programs / "buildah").symlink_to(self.builder)
        guide.placeholders["--agree-tos"] = shlex.join(self.pebble.options)
        machine.terminal.run("export DECUBE_BUILDER=buildah")
        return machine.terminal

    def guide_hosts(self) -> dict[str, str]:
        node = self.cluster.agents[0].machine
        assert node is not None
        return dict.fromkeys(HOSTS, node.address)


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    directory = tmp_path_factory.mktemp("site")
    with ExitStack() as stack:
        builder = stack.enter_context(private_builder("buildah", directory / "builder"))
        traefik = write_traefik_archive(directory)
        cluster = stack.enter_context(cluster_of_machines(directory, ("one",)))
        pebble = stack.enter_context(running_pebble(directory / "pebble"))
        # Tests have no registry, so the database is one only by its name and its health check.
        database = Image(files={"bin/pg_isready": b"#!/bin/sh\n"})
        (images := cluster.agents[0].images).mkdir()
        (images / "postgres.tar").write_bytes(database.archive("docker.io/library/postgres:17"))
        traefik.rename(images / traefik.name)
        found = Site(cluster, pebble, builder)
        for host, address in found.guide_hosts().items():
            pebble.add_host(host, address)
        yield found


def test_the_guide_on_images(site: Site, tmp_path: Path) -> None:
    with Guide("images.md", tmp_path) as guide:
        terminal = site.open_terminal(guide, "edit")
        guide.run("IMAGE=", terminal)
        site.cluster.wait_for_ready_pods("web")
        site.cluster.objects.apply(
            {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}}
        )
        terminal.run("buildah build -t web:1.2 . && buildah push web:1.2 docker-archive:web.tar")
        terminal.run("echo other > base/other && buildah build -t web:1.2 .")
        guide.run("decube images push web:1.2", terminal, {"[y/N]": "y"})
        assert "web:1.2" not in terminal.run("decube images list -n shop")


def test_the_guide_on_compose(site: Site, tmp_path: Path) -> None:
    with Guide("compose.md", tmp_path, site.guide_hosts()) as guide:
        terminal = site.open_terminal(guide)
        terminal.run(f"echo {shlex.quote(guide.text('name: shop'))} > compose.yaml")
        terminal.run("echo PASSWORD=first > .env")
        # In place of the command's question, which would lead to the public CA.
        terminal.run(f"decube https enable {guide.placeholders['--agree-tos']}")
        terminal.run("decube addons enable ingress")
        assert "https://shop.example.com" in guide.run("decube deploy --domain", terminal)
        terminal.wait_for("curl -sS --cacert pebble.pem https://shop.example.com", "hello")
        terminal.run("echo changed > base/www/index.html")
        guide.placeholders["web -f"] = "web"  # It would not end.
        printed = guide.run("decube deploy --dry-run ", terminal)
        assert "revision 3 of shop is running" in printed
        assert "persistentvolumeclaim/data keeps its data" in printed
        guide.run("decube deploy --dry-run -o yaml", terminal)
        terminal.run("decube apply --dry-run -f shop.yaml")


def test_the_guide_on_https(site: Site, tmp_path: Path) -> None:
    cluster = site.cluster
    create(cluster, deployment("site", 1, "echo hello > /tmp/index.html; exec httpd -f -h /tmp"))
    cluster.kubectl("expose", "deployment/site", "--name=web", "--port=80")
    cluster.objects.apply(ingress("wiki", "cluster-ca", "wiki.internal", service="web"))
    with Guide("https.md", tmp_path, site.guide_hosts()) as guide:
        terminal = site.open_terminal(guide)
        guide.run("decube addons enable", terminal)
        guide.run("kubectl create ingress", terminal)
        terminal.wait_for("curl -sS --cacert pebble.pem https://web.example.com", "hello")
        terminal.wait_for("curl -k https://wiki.internal", "hello")
        assert guide.run("decube https ca", terminal).endswith("hello")
        guide.placeholders = {
            "--agree-tos --directory https://ca.internal/acme/directory --trust root.pem": (
                guide.placeholders["--agree-tos"]
            )
        }
        guide.run("decube https enable --agree-tos --directory", terminal)
