"""Servers apply the files of orchestrator.manifests_dir."""

from __future__ import annotations

import json
import os
from contextlib import ExitStack
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.node import QuickEtcd
from tests.support.nodes.agent import Cluster
from tests.support.waiting import wait_until

from decube.kube.kinds import CONFIG_MAPS

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

WIDGET = """
apiVersion: shop.example/v1
kind: Widget
metadata: {name: first, namespace: shop}
size: 3
"""
DEFINITIONS = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.shop.example}
spec:
  group: shop.example
  scope: Namespaced
  names: {plural: widgets, kind: Widget}
  versions:
  - name: v1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, properties: {size: {type: integer}}}}
---
apiVersion: v1
kind: Namespace
metadata: {name: shop}
"""
BAD_OBJECTS = """
{apiVersion: v1, kind: Secret, metadata: {name: key}, stringData: {pin: 73914628}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: typo}, date: {a: b}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: good}}
"""


def new_server(directory: Path, **settings: str) -> Cluster:
    manifests = directory / "manifests"
    manifests.mkdir(parents=True)
    return Cluster(directory, DECUBE_ORCHESTRATOR_MANIFESTS_DIR=str(manifests), **settings)


def write_config_map(server: Cluster, name: str, **data: str) -> Path:
    file = server.directory / "manifests" / f"{name}.yaml"
    item = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data}
    file.write_text(json.dumps(item))
    return file


def wait_for_data(server: Cluster, name: str, **data: str) -> dict[str, Any]:
    what = f"{name} has {data}"
    return server.objects.wait_for(CONFIG_MAPS, name, lambda item: item.get("data") == data, what)


def events(server: Cluster) -> str:
    items = json.loads(server.objects.read("/api/v1/namespaces/kube-system/events"))["items"]
    return "\n".join(f"{event['reason']}: {event['message']}" for event in items)


def wait_for_event(server: Cluster, text: str) -> None:
    wait_until(lambda: text in events(server), f"an event with {text}")


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with new_server(tmp_path_factory.mktemp("server"), DECUBE_NODE_ID="one") as running:
        manifests = running.directory / "manifests"
        (manifests / "a.yaml").write_text(WIDGET.replace("\n", "\r\n"), encoding="utf-16")
        (manifests / "later").mkdir()
        (manifests / "later" / "z.YML").write_text(DEFINITIONS, encoding="utf-8-sig")
        for ignored in (".a.yaml", "a.yaml~", "README.md"):
            (manifests / ignored).write_text("{")
        (manifests / "empty.yaml").write_text("# nothing yet\n")
        running.ensure_started()
        yield running


def test_an_object_follows_its_definition_and_namespace_at_the_start(server: Cluster) -> None:
    wait_for_event(server, "ManifestApplied: on one, a.yaml is applied")
    path = "/apis/shop.example/v1/namespaces/shop/widgets/first"
    assert json.loads(server.objects.read(path))["size"] == 3
    assert server.objects.read("/readyz") == "ok"


def test_a_change_is_applied_and_a_removal_deletes_nothing(server: Cluster) -> None:
    write_config_map(server, "colors", sky="blue", sea="green")
    wait_for_data(server, "colors", sky="blue", sea="green")
    file = write_config_map(server, "colors", sky="grey")
    os.utime(file, (1, 1))  # as after `mv backup.yaml colors.yaml`
    wait_for_data(server, "colors", sky="grey")
    file.unlink()
    write_config_map(server, "marker", seen="yes")
    wait_for_data(server, "marker", seen="yes")
    wait_for_data(server, "colors", sky="grey")


def test_failures_are_events_and_degrade_the_server_until_they_are_fixed(server: Cluster) -> None:
    files = {"syntax.yaml": "a: [", "objects.yaml": BAD_OBJECTS}
    for name, text in files.items():
        (server.directory / "manifests" / name).write_text(text)
    wait_for_event(server, "ManifestFailed: on one, syntax.yaml is not valid YAML")
    wait_for_event(server, "objects.yaml: Secret key: it is invalid")
    wait_for_event(server, "objects.yaml: ConfigMap typo: ")
    assert "good" in server.objects.list(CONFIG_MAPS)
    assert "not applied: objects.yaml, syntax.yaml" in server.objects.read("/readyz")
    assert "73914628" not in events(server) + server.log.read_text()
    (server.directory / "manifests" / "syntax.yaml").write_text("")
    (server.directory / "manifests" / "objects.yaml").unlink()
    wait_until(lambda: server.objects.read("/readyz") == "ok", "the server is healthy")


@pytest.mark.slow  # three servers and an etcd
def test_of_three_directories_the_newest_file_wins(tmp_path: Path) -> None:
    (tmp_path / "secret").write_text("s" * 40)
    with ExitStack() as stack:
        etcd = stack.enter_context(QuickEtcd(tmp_path))
        etcd.ensure_started()
        shared = {
            "DECUBE_STORE_BACKEND": "etcd",
            "DECUBE_STORE_ENDPOINTS": etcd.etcd_address,
            "DECUBE_ORCHESTRATOR_SECRET_KEY_FILE": str(tmp_path / "secret"),
        }
        a, b, c = servers = [
            stack.enter_context(new_server(tmp_path / name, DECUBE_NODE_ID=name, **shared))
            for name in "abc"
        ]
        for server in servers:
            write_config_map(server, "app", version="1")
            server.start()
        write_config_map(c, "extra", only="c")
        for server, name in zip(servers, "abc", strict=True):
            server.wait_until_ready()
            wait_for_event(server, f"on {name}, app.yaml is applied")
        wait_for_data(a, "extra", only="c")
        write_config_map(b, "app", version="2")
        applied = wait_for_data(c, "app", version="2")
        a.stop()
        a.ensure_started()
        wait_for_event(c, "on a, app.yaml: ConfigMap app is skipped, because b:app.yaml differs")
        assert c.objects.get(CONFIG_MAPS, "app") == applied
        (a.directory / "manifests" / "app.yaml").touch()
        wait_for_data(c, "app", version="1")


def test_a_lone_chart_config_creates_no_account_with_all_permissions(tmp_path: Path) -> None:
    """It enabled the add-on `charts`, as for k3s' usual file with the values of Traefik."""
    kind = {"apiVersion": "helm.cattle.io/v1", "kind": "HelmChartConfig"}
    item = kind | {"metadata": {"name": "traefik", "namespace": "kube-system"}, "spec": {}}
    with new_server(tmp_path) as server:
        (tmp_path / "manifests/config.yaml").write_text(json.dumps(item))
        server.ensure_started()
        wait_until(lambda: "no effect without a HelmChart" in events(server), "it is reported")
        bindings = server.objects.read("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings")
        assert "decube:addon:charts" not in bindings
