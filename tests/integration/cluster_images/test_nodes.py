"""Real nodes run the cluster's images, and only in pods of their namespace."""

from __future__ import annotations

import json
import os
from contextlib import ExitStack
from typing import TYPE_CHECKING

import pytest
from tests.support.network.switch import Switch
from tests.support.nodes.agent import Agent, Cluster, cluster_of_one
from tests.support.nodes.builders import private_builder
from tests.support.nodes.containerd import private_containerd
from tests.support.nodes.images import Image
from tests.support.orchestrator.image_archives import Images, write_docker_archive
from tests.support.waiting import wait_until
from tools.servers import EtcdProcess

from decube.client.rest import RestClient
from decube.kube.kinds import PODS

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.network.switch import MachineNetwork


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with cluster_of_one(tmp_path_factory.mktemp("cluster")) as running:
        yield running


def write_archive(file: Path, text: str) -> Path:
    file.write_bytes(Image(files={"version": text.encode()}).archive("any"))
    return file


def start(cluster: Cluster, name: str, image: str) -> None:
    container = {"name": "main", "image": image, "command": ["/bin/cat", "/version"]}
    cluster.run_pod(name, containers=[container], restartPolicy="Never")


def output_of(cluster: Cluster, name: str, image: str) -> str:
    start(cluster, name, image)
    cluster.wait_for_phase(name, "Succeeded")
    return cluster.logs(name).strip()


def test_only_pods_of_its_namespace_run_an_image(cluster: Cluster, tmp_path: Path) -> None:
    images = Images(cluster)
    own = images.push(write_archive(tmp_path / "own.tar", "own"), "--name", "team/own:1.2")
    assert output_of(cluster, "own", own) == "own"

    other = images.push(write_archive(tmp_path / "other.tar", "other"), "-n", "kube-system")
    command = ("run", "other", f"--image={other}", "-n", "kube-system")
    cluster.kubectl(*command)
    cluster.kubectl("wait", "--for=condition=Ready", "pod/other", "-n", "kube-system")
    digest = other.partition("@")[2]
    record = json.loads(cluster.objects.read(f"/decube/v1/images/kube-system/{digest}/{digest}"))
    image_id = record["config"]["digest"]
    attempts = {
        "by-name": (other, "only pods of the namespace kube-system"),
        "by-digest": (f"decube.internal/default/other@{digest}", "not found"),
        "by-id": (image_id, "belongs to another namespace"),
        "by-tag": ("decube.internal/default/own:1", "it has no digest"),
    }
    for name, (image, _) in attempts.items():
        start(cluster, name, image)
    for name, (_, message) in attempts.items():
        cluster.wait_for_event(name, f"Failed: .*({message})")
        assert cluster.objects.get(PODS, name)["status"]["phase"] == "Pending"

    unused = images.push(write_docker_archive(tmp_path / "unused.tar", [b"unused"]))
    as_node = ("--kubeconfig", str(cluster.agents[0].kubeconfig), "get", "--raw")
    path = "/decube/v1/images/default/"
    assert "blobs" in cluster.kubectl(*as_node, path + own.partition("@")[2])
    assert "Forbidden" in cluster.kubectl(*as_node, path + unused.partition("@")[2], is_ok=False)


@pytest.fixture(params=["buildah", "podman", "docker"])
def builder(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Path]:
    with private_builder(request.param, tmp_path) as program:
        yield program


@pytest.mark.slow  # The builders are not among the gate's packages.
def test_a_builder_builds_and_a_change_sends_one_layer(
    cluster: Cluster, builder: Path, tmp_path: Path
) -> None:
    context = tmp_path / f"by-{builder.name}"
    Image().unpack(context / "base")
    (context / "base/builder").write_text(builder.name)  # The namespace lacks this layer.
    (context / "Dockerfile").write_text("FROM scratch\nCOPY base /\nCOPY version /version\n")
    images, sent = Images(cluster), []
    for version in ("one", "two"):
        (context / "version").write_text(version)
        pushed = images.run("push", str(context), "--builder", str(builder))
        assert output_of(cluster, f"{builder.name}-{version}", pushed["reference"]) == version
        sent.append(pushed["layers_sent"])
    assert sent == [2, 1]
    assert pushed["bytes_sent"] < 1000
    by_name = images.run(
        "push", f"localhost/decube/default/{context.name}", "--builder", str(builder)
    )
    assert (by_name["reference"], by_name["layers_sent"]) == (pushed["reference"], 0)
    (context / "Dockerfile").write_text("FROM scratch\nCOPY missing /\n")
    assert f"{builder.name} could not build" in images.error(
        "push", str(context), "--builder", str(builder)
    )


@pytest.mark.slow  # three servers, and the time until they notice a loss
def test_a_new_node_pulls_after_the_loss_of_the_server_that_got_the_push(tmp_path: Path) -> None:
    switch = Switch()
    (tmp_path / "secret").write_text("s" * 40)
    with ExitStack() as stack:
        stack.callback(switch.close)
        machine, node = switch.add(), switch.add()
        stack.enter_context(machine.entered())
        etcd = stack.enter_context(EtcdProcess(tmp_path))
        etcd.ensure_started()
        first, second = (add_server(stack, etcd, machine, tmp_path / name) for name in "ab")
        archive = tmp_path / "web.tar"
        files = {"version": b"kept", "filler": os.urandom(20 << 20)}
        archive.write_bytes(Image(files=files).archive("any"))
        third = add_server(stack, etcd, machine, tmp_path / "c")
        reference = Images(first).push(archive)
        first.kill()

        containerd = stack.enter_context(private_containerd(node))
        containerd.set_network(has_pods=False)
        agent = Agent(third, containerd, "late", node.address)
        agent.start()
        stack.callback(agent.stop)
        assert output_of(third, "web", reference) == "kept"

        images = Images(second)
        wait_until(lambda: images.states() == {"web": ("Ready", 2)}, "both have a copy")
        for file in (third.directory / "data" / "images").glob("*/*"):
            file.unlink()
        wait_until(lambda: images.states() == {"web": ("Ready", 2)}, "the copy is repaired")
        fourth = add_server(stack, etcd, machine, tmp_path / "d")
        wait_until(lambda: images.states() == {"web": ("Ready", 3)}, "a new server has a copy")
        fourth.kill()
        third.kill()
        assert images.states() == {"web": ("Degraded", 1)}
        unsafe = write_docker_archive(tmp_path / "unsafe.tar", [b"unsafe"])
        assert "needs a copy on a second server" in images.error("push", str(unsafe))
        assert "unsafe" not in images.states()
        owner = RestClient(f"unix:{second.directory}/data/rest.sock", 10)
        stack.callback(owner.close)
        assert "ImageDegraded" in str(owner.call("GET", "/api/v1/problems"))


def add_server(
    stack: ExitStack, etcd: EtcdProcess, machine: MachineNetwork, directory: Path
) -> Cluster:
    directory.mkdir()
    settings = {
        "DECUBE_NODE_ID": directory.name,
        "DECUBE_STORE_BACKEND": "etcd",
        "DECUBE_STORE_ENDPOINTS": etcd.etcd_address,
        "DECUBE_STORE_LEADER_TTL": "3s",
        "DECUBE_ORCHESTRATOR_SECRET_KEY_FILE": str(directory.parent / "secret"),
    }
    server = stack.enter_context(Cluster(directory, machine.address, **settings))
    server.ensure_started()
    return server
