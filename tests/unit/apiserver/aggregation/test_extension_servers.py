"""An APIService passes requests on to its server, whose objects the controllers know."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING
from urllib.parse import parse_qsl, urlsplit

import pytest
from tests.support.orchestrator.api_servers import ADMIN_TOKEN, Request
from tests.support.orchestrator.extension_server import (
    BASE,
    GROUP,
    availability,
    plane_with_extension_server,
    register,
    run_pod,
)

from decube.access.users import OWNER, User
from decube.apiserver.aggregation.client import ExtensionServerRequest, front_proxy_headers
from decube.kube.errors import StatusError
from decube.kube.kinds import CONFIG_MAPS, PODS
from decube.registry.options import DeleteOptions

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.orchestrator.control_plane import ControlPlane

    from decube.kube.metadata import Object

FLUNDERS = f"{BASE}/namespaces/default/flunders"
AGGREGATED = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"


async def discovered(plane: ControlPlane) -> Object:
    groups = (await plane.api.send(Request("GET", "/apis", accept=AGGREGATED))).item["items"]
    version: Object = next(g for g in groups if g["metadata"]["name"] == GROUP)["versions"][0]
    return version


async def config_map(plane: ControlPlane, name: str, *owners: Object) -> Object:
    """Create a ConfigMap, and return a reference to it as an owner."""
    metadata = {"namespace": "default", "name": name, "ownerReferences": list(owners)}
    uid = (await plane.create({"kind": "ConfigMap", "metadata": metadata}))["metadata"]["uid"]
    return {"apiVersion": "v1", "kind": "ConfigMap", "name": name, "uid": uid}


async def test_requests_are_authorized_and_name_only_their_real_user(tmp_path: Path) -> None:
    async with plane_with_extension_server(tmp_path) as (plane, server):
        await register(plane, server)
        server.put("a")
        found = await plane.api.send(Request("GET", f"{FLUNDERS}/a", token=ADMIN_TOKEN))
        assert (found.status, found.item["metadata"]["name"]) == (200, "a")
        assert "authorization" not in dict(server.received[-1].headers)

        forged = [("X-Remote-User", "a"), ("x_remote_group", "b"), ("x-remote-extra-c", "d")]
        client = plane.api.aggregator.servers[f"{GROUP}/v1"].client
        client.release(
            await client.send(ExtensionServerRequest(OWNER, "GET", "/forged", forged), 30)
        )
        (request,) = (each for each in server.received if each.target == "/forged")
        assert [field for field in request.headers if "remote" in field[0]] == [
            ("x-remote-user", OWNER.name),
            ("x-remote-group", "system:masters"),
        ]

        plane.api.guard.forbidden.add("watch")
        for query in ("watch=true", "watch=true&watch=false", "watch="):
            assert (await plane.api.send(Request("GET", f"{FLUNDERS}?{query}"))).status == 403
        for path in ("a/..%2F..%2Fb", "/flunders", "namespaces/default/%2Fflunders"):
            assert (await plane.api.send(Request("GET", f"{BASE}/{path}"))).status == 400
        with pytest.raises(StatusError, match="contain '/'"):  # from an owner reference
            plane.api.aggregator.servers[f"{GROUP}/v1"].object_path("flunders", "default", "a/exec")


@pytest.mark.parametrize("name", ["a\r\nX-Remote-Group: system:masters", " admin"])
def test_a_name_that_a_header_would_change_is_rejected(name: str) -> None:
    with pytest.raises(StatusError, match="cannot be sent"):
        front_proxy_headers(User(name=name, method="token"))


def test_an_odd_group_does_not_lock_a_user_out() -> None:
    user = User(name="ann", groups=("staff ", "Domain\xa0Users", "dev"), method="jwt")
    assert front_proxy_headers(user) == [("X-Remote-User", "ann"), ("X-Remote-Group", "dev")]


async def test_a_dead_server_delays_no_discovery_and_keeps_namespaces(tmp_path: Path) -> None:
    async with plane_with_extension_server(tmp_path) as (plane, server):
        await plane.create({"kind": "Namespace", "metadata": {"name": "team"}})
        server.put("a", "team")
        server.put("b")
        await register(plane, server)
        server.is_hanging = True
        assert (await discovered(plane))["resources"][0]["resource"] == "flunders"

        await plane.registry.delete(PODS, "default", "api", DeleteOptions(grace_period_seconds=0))
        await plane.until(lambda: availability(plane) == "MissingEndpoints", "unavailable")
        assert (await discovered(plane))["freshness"] == "Stale"
        assert (await plane.api.send(Request("GET", FLUNDERS))).status == 503
        await plane.delete("Namespace", "team")
        blocker = f"repair or delete the APIService v1.{GROUP}"
        await plane.until(lambda: blocker in str(plane.all("Namespace", "team")), "the condition")

        server.is_hanging = False
        await run_pod(plane, "api", {"app": "api"})
        await plane.until(lambda: not plane.all("Namespace", "team"), "the namespace is gone")
        assert list(server.flunders) == [("default", "b")]


async def test_owners_and_dependents_can_be_on_an_extension_server(tmp_path: Path) -> None:
    async with plane_with_extension_server(tmp_path) as (plane, server):
        await config_map(plane, "of-deleted", server.put("deleted"))
        server.delete("deleted")
        await config_map(plane, "of-flunder", server.put("owner"))
        server.put("collected", ownerReferences=[await config_map(plane, "background")])
        server.put("orphaned", ownerReferences=[await config_map(plane, "orphaning")])
        quota = {"hard": {f"count/flunders.{GROUP}": "9"}}
        metadata = {"namespace": "default", "name": "a"}
        await register(plane, server)
        await plane.until(lambda: not plane.all("ConfigMap", "of-deleted"), "an absent owner")
        await plane.until(lambda: server.watches, "the watch")
        await plane.create({"kind": "ResourceQuota", "metadata": metadata, "spec": quota})
        await plane.until(lambda: "': '3'" in str(plane.all("ResourceQuota")), "the usage")

        orphan = DeleteOptions(propagation_policy="Orphan")
        await plane.registry.delete(CONFIG_MAPS, "default", "orphaning", orphan)
        await plane.delete("ConfigMap", "background")
        server.delete("owner")
        await plane.until(lambda: not plane.all("ConfigMap", "o"), "the ConfigMaps are gone")
        await plane.until(lambda: len(server.flunders) == 1, "the dependent is gone")
        assert not server.flunders["default", "orphaned"]["metadata"]["ownerReferences"]

        server.sends_events = False  # The collector's watch lags behind.
        await config_map(plane, "of-new", server.put("new"))
        await plane.until(
            lambda: sum(each.target.endswith("/new") for each in server.received) > 1,
            "the owner is looked up twice",
        )
        assert plane.all("ConfigMap", "of-new")


async def test_autoscalers_follow_custom_and_external_metrics(tmp_path: Path) -> None:
    async with plane_with_extension_server(tmp_path) as (plane, server):
        custom = "/apis/custom.metrics.k8s.io/v1beta2/namespaces/default"
        external = "/apis/external.metrics.k8s.io/v1beta1/namespaces/default"
        resource = "/apis/metrics.k8s.io/v1beta1/namespaces/default"
        usage: Object = {"timestamp": "2030-01-01T00:00:00Z", "window": "15s"}
        usage |= {"containers": [{"name": "a", "usage": {"memory": "50"}}]}
        server.documents |= {
            f"{custom}/pods/*/load": {"items": [{"describedObject": {"name": "p"}, "value": "30"}]},
            f"{custom}/services/api/load": {"items": [{"value": "20"}]},
            f"{external}/load": {"items": [{"value": "15"}, {"value": "25"}]},
            f"{external}/idle": {"items": [{"value": "0"}]},
            f"{resource}/pods": {"items": [{"metadata": {"name": "p"}, **usage}]},
        }
        await asyncio.gather(
            register(plane, server, "custom.metrics.k8s.io", "v1beta2"),
            register(plane, server, "external.metrics.k8s.io", "v1beta1"),
            register(plane, server, "metrics.k8s.io", "v1beta1"),
        )
        await run_pod(plane, "p", {"app": "web"})
        load = {"metric": {"name": "load", "selector": {"matchLabels": {"queue": "a"}}}}
        average = {"type": "AverageValue", "averageValue": "10"}
        service = {"apiVersion": "v1", "kind": "Service", "name": "api"}
        value = {"type": "Value", "value": "10"}
        both, per_pod = {**value, "averageValue": "5"}, {"type": "AverageValue"}
        for metric_type, source, size in (
            ("Pods", {**load, "target": average}, 3),
            ("Object", {**load, "describedObject": service, "target": value}, 2),
            ("Object", {**load, "describedObject": service, "target": both}, 2),
            ("Object", {**load, "describedObject": service, "target": both | per_pod}, 4),
            ("External", {**load, "target": average}, 4),
            ("Resource", {"name": "memory", "target": average}, 5),
            ("External", {"metric": {"name": "idle"}, "target": value}, 0),
        ):
            metric = {"type": metric_type, metric_type.lower(): source}
            assert await autoscaled_size(plane, metric) == size
        # These were sent as `queue in (a)`, which KEDA rejects.
        targets = (urlsplit(request.target) for request in server.received)
        queries = (parse_qsl(target.query) for target in targets if "metrics" in target.path)
        assert {parameter for query in queries for parameter in query} == {
            ("labelSelector", "app=web"),
            ("labelSelector", "queue=a"),
            ("metricLabelSelector", "queue=a"),
        }


async def autoscaled_size(plane: ControlPlane, metric: Object) -> int:
    """Return the size to which an autoscaler brings a paused Deployment with one pod."""
    metadata, labels = {"namespace": "default", "name": "web"}, {"app": "web"}
    pod = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "a", "image": "a"}]}}
    spec: Object = {"paused": True, "selector": {"matchLabels": labels}, "template": pod}
    await plane.create({"kind": "Deployment", "metadata": dict(metadata), "spec": spec})
    spec = {
        "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
        "minReplicas": 0 if metric["type"] == "External" else 1,
        "maxReplicas": 9,
        "metrics": [metric],
        "behavior": {"scaleDown": {"stabilizationWindowSeconds": 0}},
    }
    kind = "HorizontalPodAutoscaler"
    await plane.create({"kind": kind, "metadata": metadata, "spec": spec})
    await plane.until(lambda: "conditions" in str(plane.all(kind)), "the autoscaler has run")
    status = plane.all(kind)[0]["status"]
    assert "ValidMetricFound" in str(status), status
    for deleted in (kind, "Deployment"):
        await plane.delete(deleted, "web")
    await plane.until(lambda: not plane.all(kind), "the autoscaler is gone")
    size: int = status["desiredReplicas"]
    return size


async def test_each_served_version_of_a_crd_has_a_local_api_service(tmp_path: Path) -> None:
    async with plane_with_extension_server(tmp_path) as (plane, _):
        schema = {"openAPIV3Schema": {"type": "object"}}
        spec = {
            "group": "a.example.com",
            "scope": "Cluster",
            "names": {"plural": "things", "kind": "Thing"},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        }
        kind, name = "CustomResourceDefinition", "things.a.example.com"
        await plane.create({"kind": kind, "metadata": {"name": name}, "spec": spec})
        await plane.until(lambda: availability(plane, "v1.a.example.com") == "Local", "created")
        await plane.delete(kind, name)
        await plane.until(lambda: not plane.all("APIService", "v1.a.example.com"), "deleted")
