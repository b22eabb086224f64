"""Endpoints follow the pods of a Service."""

from __future__ import annotations

from copy import deepcopy
from datetime import UTC, datetime

import pytest
from tests.support.orchestrator.controllers import Json, indexers_of, snapshot_of

from decube.client.destination import ServerAddress
from decube.controllers.endpoints.controller import EndpointSliceController
from decube.controllers.endpoints.kubernetes_service import KubernetesServiceController
from decube.controllers.endpoints.mirroring import EndpointSliceMirroringController
from decube.controllers.runtime.plan import CreateStep, DeleteStep, ReconcilePlan, UpdateStep
from decube.controllers.runtime.snapshot import CacheSnapshot
from decube.kube.kinds import ENDPOINT_SLICES, ENDPOINTS, NODES
from decube.kube.metadata import new_controller_reference

NOW = datetime(2026, 1, 1, tzinfo=UTC)
TIME = "2026-01-01T00:00:00Z"


def service(**spec: object) -> Json:
    port = {"name": "http", "port": 80, "targetPort": 8080, "protocol": "TCP"}
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {
            "name": "web",
            "namespace": "default",
            "uid": "s",
            "creationTimestamp": TIME,
            "labels": {"team": "a"},
        },
        "spec": {
            "type": "ClusterIP",
            "clusterIP": "10.96.0.5",
            "selector": {"app": "web"},
            "ports": [port],
            **spec,
        },
    }


def pod(number: int, *, ready: bool = True, terminating: bool = False, **spec: object) -> Json:
    metadata: Json = {
        "name": f"web-{number:03}",
        "namespace": "default",
        "uid": f"{number}",
        "labels": {"app": "web"},
    }
    if terminating:
        metadata["deletionTimestamp"] = TIME
    condition = {"type": "Ready", "status": str(ready), "lastTransitionTime": TIME}
    status = {
        "phase": "Running",
        "podIPs": [{"ip": f"10.244.0.{number}"}],
        "conditions": [condition],
    }
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": metadata,
        "spec": {"containers": [{"name": "web"}], "nodeName": "n", **spec},
        "status": status,
    }


NODE = {
    "apiVersion": "v1",
    "kind": "Node",
    "metadata": {"name": "n", "labels": {"topology.kubernetes.io/zone": "z"}},
}


def plan(item: Json, *others: Json) -> ReconcilePlan:
    return EndpointSliceController().plan(item, snapshot_of(NOW, item, NODE, *others))


def created(found: ReconcilePlan, kind: object) -> list[Json]:
    return [step.obj for step in found.steps if isinstance(step, CreateStep) and step.kind is kind]


def carried_out(found: ReconcilePlan, *before: Json) -> list[Json]:
    """Return the slices after a plan."""
    left = {obj["metadata"]["name"]: obj for obj in before}
    for number, step in enumerate(found.steps):
        if step.kind is not ENDPOINT_SLICES:
            continue
        if isinstance(step, CreateStep):
            names = {"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice"}
            metadata = {**step.obj["metadata"], "name": f"new-{number}", "uid": f"new-{number}"}
            left[metadata["name"]] = {**names, **step.obj, "metadata": metadata}
        elif isinstance(step, UpdateStep):
            left[step.name] = step.mutate(left[step.name])
        else:
            del left[step.name]
    return list(left.values())


def test_an_endpoint_says_whether_its_pod_is_ready_serves_and_ends() -> None:
    pods = [pod(1), pod(2, ready=False), pod(3, terminating=True)]
    (found,) = created(plan(service(), *pods), ENDPOINT_SLICES)
    assert [tuple(endpoint["conditions"].values()) for endpoint in found["endpoints"]] == [
        (True, True, False),
        (False, False, False),
        (False, True, True),
    ]
    assert found["endpoints"][0]["zone"] == "z"
    assert found["ports"] == [{"name": "http", "port": 8080, "protocol": "TCP"}]
    assert found["metadata"]["labels"] == {
        "team": "a",
        "kubernetes.io/service-name": "web",
        "endpointslice.kubernetes.io/managed-by": "endpointslice-controller.k8s.io",
    }


@pytest.mark.parametrize(("publishes_not_ready", "nodes"), [(False, ["n"]), (True, ["n", "gone"])])
def test_slices_omit_the_pods_of_a_missing_node(*, publishes_not_ready: bool, nodes: Json) -> None:
    """They got traffic until they were collected."""
    item = service(publishNotReadyAddresses=publishes_not_ready)
    found = plan(item, pod(1), pod(2, nodeName="gone"))
    (written,) = created(found, ENDPOINT_SLICES)
    assert [endpoint["nodeName"] for endpoint in written["endpoints"]] == nodes
    assert len(created(found, ENDPOINTS)[0]["subsets"][0]["addresses"]) == 2


def test_older_endpoints_have_no_pods_that_end() -> None:
    pods = [pod(1), pod(2, ready=False), pod(3, terminating=True)]
    (found,) = created(plan(service(), *pods), ENDPOINTS)
    (subset,) = found["subsets"]
    assert [address["ip"] for address in subset["addresses"]] == ["10.244.0.1"]
    assert [address["ip"] for address in subset["notReadyAddresses"]] == ["10.244.0.2"]
    assert subset["ports"] == [{"name": "http", "port": 8080, "protocol": "TCP"}]


def test_unready_pods_can_be_published() -> None:
    item = service(publishNotReadyAddresses=True, clusterIP="None")
    found = plan(item, pod(1, ready=False), pod(2, terminating=True))
    (slices,), (endpoints,) = created(found, ENDPOINT_SLICES), created(found, ENDPOINTS)
    assert [endpoint["conditions"]["ready"] for endpoint in slices["endpoints"]] == [True, True]
    assert len(endpoints["subsets"][0]["addresses"]) == 2
    assert endpoints["metadata"]["labels"]["service.kubernetes.io/headless"] == ""


def test_pods_can_have_other_numbers_for_a_named_port() -> None:
    def with_port(number: int, port: int) -> Json:
        ports = [{"name": "http", "containerPort": port, "protocol": "TCP"}]
        return pod(number, containers=[{"name": "web", "ports": ports}])

    port = {"port": 80, "targetPort": "http", "protocol": "TCP"}
    found = plan(service(ports=[port]), with_port(1, 8080), with_port(2, 9090), pod(3))
    numbers = {
        tuple(port["port"] for port in endpoint_slice["ports"] or ()): len(
            endpoint_slice["endpoints"]
        )
        for endpoint_slice in created(found, ENDPOINT_SLICES)
    }
    assert numbers == {(8080,): 1, (9090,): 1, (): 1}
    (endpoints,) = created(found, ENDPOINTS)
    assert [subset["ports"][0]["port"] for subset in endpoints["subsets"]] == [8080, 9090]


def test_a_name_in_the_domain_of_the_service_is_published() -> None:
    named = pod(1, hostname="a", subdomain="web")
    (found,) = created(
        plan(service(), named, pod(2, hostname="b", subdomain="other")), ENDPOINT_SLICES
    )
    assert [endpoint.get("hostname") for endpoint in found["endpoints"]] == ["a", None]


def test_a_slice_has_100_endpoints_and_the_others_stay() -> None:
    item, pods = service(), [pod(number) for number in range(1, 251)]
    slices = carried_out(plan(item, *pods))
    assert sorted(len(endpoint_slice["endpoints"]) for endpoint_slice in slices) == [50, 100, 100]
    assert not [step for step in plan(item, *pods, *slices).steps if step.kind is ENDPOINT_SLICES]
    found = plan(item, *pods[1:], pod(251), *slices)
    assert len([step for step in found.steps if step.kind is ENDPOINT_SLICES]) == 1
    assert (
        sum(len(endpoint_slice["endpoints"]) for endpoint_slice in carried_out(found, *slices))
        == 250
    )


def test_a_service_without_pods_keeps_one_empty_slice() -> None:
    item = service()
    slices = carried_out(plan(item))
    assert [endpoint_slice["endpoints"] for endpoint_slice in slices] == [None]
    assert not [step for step in plan(item, *slices).steps if step.kind is ENDPOINT_SLICES]
    filled = carried_out(plan(item, pod(1), *slices), *slices)
    assert [endpoint_slice["metadata"]["name"] for endpoint_slice in filled] == [
        slices[0]["metadata"]["name"]
    ]
    emptied = carried_out(plan(item, *filled), *filled)
    assert [
        (endpoint_slice["endpoints"], endpoint_slice["ports"]) for endpoint_slice in emptied
    ] == [(None, None)]


@pytest.mark.parametrize("spec", [{"selector": None}, {"type": "ExternalName"}])
def test_endpoints_of_users_are_left_alone(spec: Json) -> None:
    assert plan(service(**spec), pod(1)).steps == []


def endpoints(**metadata: object) -> Json:
    return {
        "apiVersion": "v1",
        "kind": "Endpoints",
        "metadata": {"name": "web", "namespace": "default", "uid": "e", **metadata},
        "subsets": [{"addresses": [{"ip": "192.0.2.1"}], "ports": [{"port": 5432}]}],
    }


def mirrored(item: Json, *others: Json) -> ReconcilePlan:
    return EndpointSliceMirroringController().plan(item, snapshot_of(NOW, item, *others))


def test_endpoints_of_users_are_copied_to_slices() -> None:
    item = endpoints()
    found = mirrored(item, service(selector=None))
    (copy,) = created(found, ENDPOINT_SLICES)
    assert copy["endpoints"] == [{"addresses": ["192.0.2.1"], "conditions": {"ready": True}}]
    assert copy["metadata"]["ownerReferences"] == [new_controller_reference(item)]
    slices = carried_out(found)
    assert mirrored(item, service(selector=None), *slices).steps == []
    (step,) = mirrored(item, service(), *slices).steps
    assert isinstance(step, DeleteStep)


def test_only_endpoints_that_had_a_service_end_with_it() -> None:
    item = endpoints()
    assert mirrored(item).steps == []
    slices = carried_out(mirrored(item, service(selector=None)))
    assert [step.kind for step in mirrored(item, *slices).steps] == [ENDPOINTS]


def test_endpoints_without_slices_end_with_their_service() -> None:
    """They stayed, so a reinstalled Patroni found the annotations of its old cluster."""
    controller, item = EndpointSliceMirroringController(), endpoints() | {"subsets": []}
    assert controller.plan(item, snapshot_of(NOW, item, service(selector=None))).steps == []
    (step,) = controller.plan(item, snapshot_of(NOW, item)).steps
    assert isinstance(step, DeleteStep)
    recreated = endpoints(uid="new")
    assert controller.plan(recreated, snapshot_of(NOW, recreated)).steps == []


def test_the_service_of_the_api_leads_to_all_servers() -> None:
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default"}}
    hosts = ["192.0.2.2", "192.0.2.1", "127.0.0.1"]
    planner = KubernetesServiceController(lambda: [ServerAddress(host, 6443) for host in hosts])
    made = [
        step.obj
        for step in planner.plan(namespace, snapshot_of(NOW, namespace)).steps
        if isinstance(step, CreateStep)
    ]
    assert made[0]["spec"]["clusterIP"] == "10.96.0.1"
    assert made[1]["subsets"][0]["addresses"] == [{"ip": "192.0.2.1"}, {"ip": "192.0.2.2"}]
    assert [endpoint["addresses"] for endpoint in made[2]["endpoints"]] == [
        ["192.0.2.1"],
        ["192.0.2.2"],
    ]


def test_the_slice_of_the_api_also_names_the_servers_that_are_down() -> None:
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default"}}
    hosts, running = ["192.0.2.2", "192.0.2.1"], [ServerAddress("192.0.2.1", 6443)]
    planner = KubernetesServiceController(lambda: running, server_hosts=lambda: hosts)
    (stored,) = created(planner.plan(namespace, snapshot_of(NOW, namespace)), ENDPOINT_SLICES)
    assert stored["metadata"]["annotations"] == {"decube.io/servers": "192.0.2.1,192.0.2.2"}
    stored |= {"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice"}
    stored["metadata"]["uid"] = "slice"

    def count_steps() -> int:
        return len(planner.plan(namespace, snapshot_of(NOW, namespace, stored)).steps)

    without_change = count_steps()
    hosts.remove("192.0.2.2")
    assert count_steps() == without_change + 1 == 3


def test_each_ip_family_has_its_own_slices() -> None:
    dual = pod(1)
    dual["status"]["podIPs"].append({"ip": "fd00::1"})
    found = plan(service(ipFamilies=["IPv6", "IPv4"]), dual, pod(2))
    slices = created(found, ENDPOINT_SLICES)
    assert {
        item["addressType"]: [endpoint["addresses"] for endpoint in item["endpoints"]]
        for item in slices
    } == {"IPv6": [["fd00::1"]], "IPv4": [["10.244.0.1"], ["10.244.0.2"]]}
    (subset,) = created(found, ENDPOINTS)[0]["subsets"]
    assert [address["ip"] for address in subset["addresses"]] == ["fd00::1"]

    for item in slices:
        item |= {"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice"}
        item["metadata"] |= {"name": item["addressType"], "uid": item["addressType"]}
    steps = plan(service(ipFamilies=["IPv6"]), dual, pod(2), *slices).steps
    assert [type(step) for step in steps] == [DeleteStep, CreateStep]  # The second is Endpoints.


@pytest.mark.parametrize(
    ("distribution", "hints"),
    [
        ("PreferClose", {"forZones": [{"name": "z"}]}),
        ("PreferSameZone", {"forZones": [{"name": "z"}]}),
        ("PreferSameNode", {"forZones": [{"name": "z"}], "forNodes": [{"name": "n"}]}),
    ],
)
def test_ready_endpoints_get_the_hints_of_the_traffic_distribution(
    distribution: str, hints: Json
) -> None:
    found = plan(service(trafficDistribution=distribution), pod(1), pod(2, ready=False))
    (item,) = created(found, ENDPOINT_SLICES)
    assert [endpoint.get("hints") for endpoint in item["endpoints"]] == [hints, None]


def test_a_plan_reuses_the_endpoints_of_pods_until_their_service_changes() -> None:
    indexers = indexers_of(NODE, pod(1), pod(2))
    summaries = None

    def plan_again(item: Json) -> tuple[Json, int]:
        nonlocal summaries
        snapshot = CacheSnapshot(indexers.__getitem__, NOW, "", summaries)
        (written,) = created(EndpointSliceController().plan(item, snapshot), ENDPOINT_SLICES)
        summaries = snapshot.summaries
        return written, snapshot.decode_count

    written, _ = plan_again(service())
    expected = deepcopy(written)
    written["endpoints"][0]["addresses"].clear()  # as admission may
    assert plan_again(service()) == (expected, 0)

    indexers[NODES] = indexers_of(NODE | {"metadata": {"name": "n"}})[NODES]
    written, decoded = plan_again(service())
    assert (written["endpoints"][0].get("zone"), decoded) == (None, 0)

    written, decoded = plan_again(service(ports=[{"targetPort": 9, "protocol": "TCP"}]))
    assert (written["ports"][0]["port"], decoded) == (9, 2)


def test_slices_of_other_controllers_stay() -> None:
    """They were overwritten or deleted if the Service was their owner."""
    (foreign,) = carried_out(plan(service(), pod(9)))
    foreign["metadata"]["name"] = "remote"
    foreign["metadata"]["labels"]["endpointslice.kubernetes.io/managed-by"] = "mesh.example.com"
    assert foreign in carried_out(plan(service(), pod(1), foreign), foreign)


def test_a_slice_that_was_restored_without_its_owner_is_replaced() -> None:
    """Its old addresses got a share of the traffic forever."""
    (restored,) = carried_out(plan(service(), pod(9)))
    restored["metadata"] |= {"name": "restored", "ownerReferences": []}
    (left,) = carried_out(plan(service(), pod(1), restored), restored)
    assert [endpoint["addresses"] for endpoint in left["endpoints"]] == [["10.244.0.1"]]


@pytest.mark.parametrize(
    ("mode", "cpus", "pod_count", "zones", "reason"),
    [
        ("Auto", "22", 4, "aabb", "TopologyAwareHintsEnabled"),
        ("auto", "13", 4, "abbb", "TopologyAwareHintsEnabled"),
        ("Auto", "22", 3, "", "TopologyAwareHintsDisabled"),
        ("Auto", "22", 1, "", "TopologyAwareHintsDisabled"),
        ("Auto", "20", 4, "", "TopologyAwareHintsDisabled"),
        ("Disabled", "22", 4, "aaaa", ""),
    ],
)
def test_the_topology_mode_precedes_the_traffic_distribution(
    mode: str, cpus: str, pod_count: int, zones: str, reason: str
) -> None:
    """The annotation had no effect."""
    item = service(trafficDistribution="PreferSameZone")
    item["metadata"]["annotations"] = {"service.kubernetes.io/topology-mode": mode}
    ready = [{"type": "Ready", "status": "True"}]
    nodes = [
        NODE
        | {"metadata": {"name": zone, "labels": {"topology.kubernetes.io/zone": zone}}}
        | {"status": {"allocatable": {"cpu": cpu}, "conditions": ready}}
        for zone, cpu in zip("ab", cpus, strict=True)
    ]
    found = plan(item, *nodes, *(pod(number, nodeName="a") for number in range(pod_count)))
    (written,) = created(found, ENDPOINT_SLICES)
    hints = [endpoint["hints"] for endpoint in written["endpoints"] if "hints" in endpoint]
    assert "".join(sorted(hint["forZones"][0]["name"] for hint in hints)) == zones
    assert "".join(event.reason for event in found.events) == reason


@pytest.mark.parametrize("annotations", [{"a": "2"}, {}])
def test_a_change_of_only_the_annotations_is_mirrored(annotations: Json) -> None:
    """Added, changed and removed annotations did not reach the slice."""
    manual, changed = service(selector=None), endpoints(annotations=annotations)
    slices = carried_out(mirrored(endpoints(annotations={"a": "1"}), manual))
    (copy,) = carried_out(mirrored(changed, manual, *slices), *slices)
    assert copy["metadata"]["annotations"] == annotations
    assert mirrored(changed, manual, copy).steps == []
