"""Each line of the guide on teams. A test's docstring begins with the line that it checks."""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.manual.pages import ROOT
from tests.support.orchestrator.teams import (
    Json,
    Member,
    Teams,
    backend,
    pod_spec,
    rule,
    workload_spec,
)
from tests.support.waiting import wait_until

from decube.client.kubernetes.resource import Resource
from decube.kube import kinds

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.orchestrator.server import Orchestrator

RBAC = "rbac.authorization.k8s.io"
PORTS = [{"port": 80}]


@pytest.fixture(scope="module")
def teams(server: Orchestrator) -> Iterator[Teams]:
    with server.simulated_nodes(1):
        yield Teams(server)


@pytest.fixture(scope="module")
def shop(teams: Teams) -> Member:
    return teams.add("shop", "--host", "Shop.Example.com.", "--host", "*.shop.example.com")


def test_each_line_of_the_guide_has_a_test() -> None:
    page = (ROOT / "docs/reference/access-reference.md").read_text()
    text = page.partition("## What a team cannot do")[2]
    lines = set(re.findall(r"^\| (?!it can)(.*?) \|", text, re.MULTILINE))
    files = (Path(__file__), Path(__file__).parents[1] / "containers" / "test_teams.py")
    tests = "".join(file.read_text() for file in files)
    assert lines == set(re.findall(r'"""It can(?:not)? (.*?)[.:]', tests))


def test_guards_stay(shop: Member) -> None:
    """It cannot lift these guards."""
    unlabel = {"metadata": {"labels": {"decube.io/team": None}}}
    for subresource in ("", "status"):
        assert shop.within("").patch(kinds.NAMESPACES, "shop", unlabel, subresource).is_denied()
    assert shop.send("PUT", kinds.NAMESPACES.path("", "shop", "finalize"), unlabel).is_denied()
    for kind in (kinds.RESOURCE_QUOTAS, kinds.LIMIT_RANGES):
        assert shop.delete(kind, "team").is_denied()
        assert shop.patch(kind, "team", {"spec": None}).is_denied()
        assert shop.create(kind).is_denied()
    assert shop.patch(kinds.RESOURCE_QUOTAS, "team", {"status": None}, "status").is_denied()
    rules = [{"apiGroups": [""], "resources": ["namespaces"], "verbs": ["patch"]}]
    assert shop.create(kinds.ROLES, rules=rules).is_denied("not currently held")
    role = {"apiGroup": RBAC, "kind": "ClusterRole", "name": "cluster-admin"}
    assert shop.create(kinds.ROLE_BINDINGS, roleRef=role).is_denied("not currently held")
    grant = "/access/namespaces/shop/grants?user=shop&role=cluster-admin"
    assert shop.send_to_rest_port("PUT", grant).is_denied()


def test_other_namespaces(shop: Member) -> None:
    """It cannot read or change other namespaces."""
    for namespace in ("", "default", "kube-system"):
        assert shop.send("GET", kinds.SECRETS.path(namespace)).is_denied()
    assert shop.within("default").create_pod().is_denied()
    assert shop.within("").create(kinds.NAMESPACES).is_denied()


@pytest.mark.parametrize(
    "spec",
    [
        pod_spec({"securityContext": {"privileged": True}}),
        pod_spec({"securityContext": {"capabilities": {"add": ["NET_RAW"]}}}),
        pod_spec({"ports": [{"containerPort": 80, "hostPort": 6443}]}),
        pod_spec(volumes=[{"name": "root", "hostPath": {"path": "/"}}]),
        pod_spec(hostNetwork=True),
        pod_spec(hostPID=True),
    ],
)
def test_the_host(shop: Member, spec: Json) -> None:
    """It cannot run privileged pods or use the host."""
    assert shop.create(kinds.PODS, spec=spec).is_denied("violates PodSecurity")


def test_network_storage(shop: Member) -> None:
    """It cannot mount network storage by itself."""
    volume = {"name": "all", "nfs": {"server": "files.example", "path": "/"}}
    assert shop.create_pod(volumes=[volume]).is_denied("has the type nfs")


def test_high_priorities(teams: Teams) -> None:
    """It cannot outrank ordinary pods: also not through a workload."""
    team = teams.add("urgent")
    assert teams.root.create(kinds.PRIORITY_CLASSES, "high", value=1).is_ok
    for name in ("system-node-critical", "system-cluster-critical", "high"):
        assert team.create_pod(priorityClassName=name).is_denied("above the default")
    assert team.create_pod(priority=5).is_denied()
    spec = workload_spec(1, priorityClassName="high")
    assert "its pods would violate" in team.create(kinds.REPLICA_SETS, "a", spec=spec).text
    wait_until(lambda: "above the default" in str(team.get(kinds.REPLICA_SETS, "a")), "a condition")
    teams.run("teams", "apply", "urgent", "--priority-class", "high")
    assert team.create_pod(priorityClassName="high").is_ok


def test_reserved_nodes(teams: Teams) -> None:
    """It cannot run on tainted or cordoned nodes."""
    team = teams.add("tolerant", "--toleration", "example.com/gpu")
    assert team.create_pod(nodeName="simulated-0").is_denied("nodeName")
    for key in ("", "node-role.kubernetes.io/control-plane", "node.kubernetes.io/unschedulable"):
        tolerations = [{"key": key, "operator": "Exists"}]
        assert team.create_pod(tolerations=tolerations).is_denied("tolerat")
    pod = team.create_pod("gpu", tolerations=[{"key": "example.com/gpu", "operator": "Exists"}])
    patch = {"spec": {"tolerations": [*pod.body["spec"]["tolerations"], {"operator": "Exists"}]}}
    assert team.patch(kinds.PODS, "gpu", patch).is_denied("needs a key")
    binding = {"metadata": {"name": "gpu"}, "target": {"name": "simulated-0"}}
    assert team.send("POST", kinds.PODS.path("tolerant", "gpu", "binding"), binding).is_denied()
    assert team.create(kinds.DAEMON_SETS, "all", spec=workload_spec()).is_ok
    wait_until(lambda: team.get(kinds.DAEMON_SETS, "all")["status"]["numberReady"], "its pod")


def test_affinity(shop: Member) -> None:
    """It cannot keep others off a node by affinity."""

    def affinity(**scope: object) -> Json:
        term = {"topologyKey": "a", "labelSelector": {}, **scope}
        return {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}

    for wide in (affinity(namespaceSelector={}), affinity(namespaces=["default"])):
        assert shop.create_pod(affinity=wide).is_denied("other namespaces")
    assert shop.create_pod(affinity=affinity(namespaces=["shop"])).is_ok


def test_memory(shop: Member) -> None:
    """It cannot use more memory than its quota."""
    for name in ("memory", "ephemeral-storage"):
        for side in ("limits", "requests"):
            assert shop.create_pod(container={"resources": {side: {name: "1Ti"}}}).is_denied(
                "quota"
            )
        unlimited = {"resources": {"limits": {name: "0"}}}
        assert shop.create_pod(container=unlimited).is_denied("no limit")
    assert shop.create_pod(resources={"limits": {"memory": "0"}}).is_denied("no limit")


def test_ports_of_nodes(teams: Teams) -> None:
    """It cannot take ports or addresses of the nodes."""
    team = teams.add("ports")
    assert team.create(kinds.SERVICES, "web", spec={"ports": PORTS}).is_ok
    for spec in (
        {"type": "NodePort"},
        {"type": "LoadBalancer", "allocateLoadBalancerNodePorts": False},
        {"externalIPs": ["192.0.2.1"]},
    ):
        assert team.create(kinds.SERVICES, spec={"ports": PORTS, **spec}).is_denied()
        assert team.patch(kinds.SERVICES, "web", {"spec": spec}).is_denied()
    assert team.patch(kinds.SERVICES, "web", {"status": {}}, "status").is_denied()
    teams.run("teams", "apply", "ports", "--node-ports", "1")
    assert team.patch(kinds.SERVICES, "web", {"spec": {"type": "NodePort"}}).is_ok


def test_endpoints(shop: Member) -> None:
    """It cannot point a Service elsewhere."""
    for kind in (kinds.ENDPOINTS, kinds.ENDPOINT_SLICES):
        assert shop.create(kind).is_denied()
    assert shop.patch(kinds.PODS, "any", {"status": {"podIP": "192.0.2.1"}}, "status").is_denied()


def test_foreign_hosts(shop: Member) -> None:
    """It cannot serve other host names."""
    own = ("shop.example.com", "a.b.shop.example.com", "*.shop.example.com")
    created = shop.create_ingress(*own, tls=[{"hosts": own, "secretName": "tls"}])
    assert created.is_ok
    for host in ("blog.example.com", "*.example.com", "myshop.example.com"):
        assert shop.create_ingress(own[0], host).is_denied("not among its hosts")
        assert shop.create_ingress(own[0], tls=[{"hosts": [host]}]).is_denied("not among")
    for host in ("BLOG.example.com", "blog.example.com."):
        assert shop.create_ingress(host).status == 422
    assert shop.create_ingress("").is_denied("needs a host")
    assert shop.create_ingress(own[0], tls=[{"secretName": "tls"}]).is_denied("needs hosts")
    assert shop.create_ingress(defaultBackend=backend()).is_denied("defaultBackend")
    name, patch = created.body["metadata"]["name"], {"spec": {"rules": [rule("blog.example.com")]}}
    assert shop.patch(kinds.INGRESSES, name, patch).is_denied("not among")


def test_ingress_controller(teams: Teams, shop: Member) -> None:
    """It cannot reconfigure the ingress controller."""
    host = "shop.example.com"
    assert shop.create_ingress(rules=[rule(host, "/`)||Host(`b")]).is_denied("backticks")
    matcher = "traefik.ingress.kubernetes.io/router.pathmatcher"
    for key in (matcher, "nginx.ingress.kubernetes.io/server-alias", "nginx.org/server-snippets"):
        assert shop.create_ingress(host, annotations={key: "a"}).is_denied(key)
    usual = {"traefik.ingress.kubernetes.io/router.tls": "true", "meta.helm.sh/release-name": "a"}
    assert shop.create_ingress(host, annotations=usual).is_ok
    teams.run("teams", "apply", "shop", "--ingress-annotation", matcher)
    assert shop.create_ingress(host, annotations={matcher: "Path"}).is_ok


def test_ambiguous_backends(teams: Teams, shop: Member) -> None:
    """It cannot replace the backend of another Ingress."""
    other = teams.add_ordinary_namespace("shop-prod")
    assert other.create_ingress("prod.example.com").is_ok
    rules = [rule("shop.example.com", service="prod-web")]
    assert shop.create_ingress(rules=rules).is_denied("shop-prod-web-80")
    assert shop.create_ingress(rules=[rule("shop.example.com", service="prod-api")]).is_ok
    assert other.create_ingress(rules=[rule("prod.example.com", service="api")]).is_denied("rename")


@pytest.mark.usefixtures("shop")
def test_own_hosts(teams: Teams) -> None:
    """It cannot lose its host names to others."""
    other = teams.add_ordinary_namespace("careless")
    for host in ("shop.example.com", "a.shop.example.com", "*.a.shop.example.com", "*.example.com"):
        assert other.create_ingress(host).is_denied("namespace of a team")
        taken = teams.cli("teams", "apply", "rival", "--host", host.upper())
        assert 'the team "shop" already has' in taken.stderr
    assert other.create_ingress("a.example", tls=[{"hosts": ["shop.example.com"]}]).is_denied()
    assert other.create_ingress("wiki.example.com", tls=[{"hosts": ["*.example.com"]}]).is_ok
    taken = teams.cli("teams", "apply", "rival", "--host", "wiki.example.com")
    assert (taken.returncode, "the Ingress careless/" in taken.stderr) == (11, True)
    assert teams.root.get(kinds.NAMESPACES, "rival")["code"] == 404


def add_custom_resource(teams: Teams) -> Resource:
    """Define a kind that `edit` may write, as operators do."""
    schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    names = {"plural": "notes", "kind": "Note"}
    spec = {"group": "a.example", "scope": "Namespaced", "names": names, "versions": [version]}
    assert teams.root.create(kinds.CUSTOM_RESOURCE_DEFINITIONS, "notes.a.example", spec=spec).is_ok
    assert teams.root.create(
        kinds.CLUSTER_ROLES,
        metadata={"labels": {f"{RBAC}/aggregate-to-edit": "true"}},
        rules=[{"apiGroups": ["a.example"], "resources": ["notes"], "verbs": ["*"]}],
    ).is_ok
    return Resource("a.example/v1", "notes")


def test_stored_bytes(teams: Teams) -> None:
    """It cannot fill the store with objects."""
    team, notes = teams.add("hoarder", "--object-bytes", "150Ki"), add_custom_resource(teams)
    wait_until(lambda: "items" in team.get(notes), "the kind is served")
    large = {"annotations": {"padding": "x" * 100_000}}
    assert team.create(kinds.CONFIG_MAPS, "first", metadata=large).is_ok
    for kind, fields in (
        (kinds.SECRETS, {}),
        (kinds.LEASES, {}),
        (kinds.ROLES, {}),
        (kinds.EVENTS, {"involvedObject": {"namespace": "hoarder"}}),
        (kinds.PODS, {"spec": pod_spec()}),
        (notes, {"apiVersion": "a.example/v1", "kind": "Note"}),
    ):
        assert team.create(kind, metadata=large, **fields).is_denied("decube.io/object-bytes")
        assert team.create(kind, "small", **fields).is_ok
        assert team.patch(kind, "small", {"metadata": large}).is_denied("decube.io/object-bytes")
    role = {
        "apiVersion": f"{RBAC}/v1",
        "kind": "Role",
        "metadata": {"name": "flat", "namespace": "hoarder", **large},
    }
    path = "/access/roles/flat?namespace=hoarder"
    assert team.send_to_rest_port("PUT", path, role).is_denied("decube.io/object-bytes")
    record = team.send_to_rest_port("POST", "/pods", {"name": "a", "namespace": "hoarder"})
    assert (record.status, "is a team's" in record.text) == (400, True)
    assert team.delete(kinds.CONFIG_MAPS, "first").is_ok
    wait_until(
        lambda: team.send_to_rest_port("PUT", path, role).status == 201, "the bytes are free"
    )
    assert team.create(kinds.CONFIG_MAPS, metadata=large).is_denied("decube.io/object-bytes")


def test_a_full_quota_of_objects_stops_no_deletion(teams: Teams) -> None:
    team = teams.add("counted", "--objects", "10")
    assert team.create(kinds.LEASES, "held", metadata={"finalizers": ["a.example/b"]}).is_ok
    assert team.create_pod("running").is_ok
    results = [team.create(kinds.LEASES) for _ in range(8)]
    assert results[-1].is_denied("decube.io/objects")
    wait_until(lambda: team.get(kinds.PODS, "running")["status"]["phase"] == "Running", "it runs")
    assert team.delete(kinds.LEASES, "held").is_ok
    assert team.patch(kinds.LEASES, "held", {"metadata": {"finalizers": None}}).is_ok
    assert teams.root.delete(kinds.NAMESPACES, "counted").is_ok
    wait_until(lambda: teams.root.get(kinds.NAMESPACES, "counted").get("code") == 404, "it is gone")


@pytest.fixture(scope="module")
def throttled(teams: Teams) -> Member:
    """Return a team that has used up its write rate, and has pods that wait for a node."""
    team = teams.add("writer", "--object-bytes", "8Mi")
    assert team.create_pod("waiting", nodeSelector={"late": "true"}).is_ok
    assert team.create(kinds.LEASES, "held", metadata={"finalizers": ["a.example/b"]}).is_ok
    assert team.create(kinds.CONFIG_MAPS, "large", data={"padding": "x" * 1_000_000}).is_ok
    for count in range(100):
        result = team.patch(kinds.CONFIG_MAPS, "large", {"data": {"count": str(count)}})
        if result.status == 429:
            break
    assert (result.status, count > 60) == (429, True)
    return team


def test_old_versions(throttled: Member, shop: Member) -> None:
    """It cannot fill the store with old versions."""
    results = [throttled.patch(kinds.CONFIG_MAPS, "large", {"data": {"count": n}}) for n in "ab"]
    assert results[-1].status == 429
    assert throttled.delete(kinds.LEASES, "held").is_ok
    assert throttled.delete(kinds.LEASES, "held", propagationPolicy="Orphan").status == 429
    assert throttled.delete(kinds.CONFIG_MAPS, "large").is_ok
    assert shop.create(kinds.CONFIG_MAPS).is_ok


def test_status_updates(teams: Teams, throttled: Member) -> None:
    """It can cause writes through its pods."""
    assert teams.root.patch(
        kinds.NODES, "simulated-0", {"metadata": {"labels": {"late": "true"}}}
    ).is_ok
    wait_until(
        lambda: throttled.get(kinds.PODS, "waiting")["status"]["phase"] == "Running", "it runs"
    )


def test_available_volumes(teams: Teams, shop: Member) -> None:
    """It can bind any available volume."""
    common = {"accessModes": ["ReadWriteOnce"], "storageClassName": "static"}
    spec = {**common, "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/data"}}
    assert teams.root.create(kinds.PERSISTENT_VOLUMES, "spare", spec=spec).is_ok
    claims, spec = (
        kinds.PERSISTENT_VOLUME_CLAIMS,
        {**common, "resources": {"requests": {"storage": "1Gi"}}},
    )
    assert shop.create(claims, "data", spec=spec).is_ok
    wait_until(lambda: shop.get(claims, "data")["spec"].get("volumeName") == "spare", "it is bound")


def test_devices(teams: Teams) -> None:
    """It can request all GPUs or huge pages: until a quota names them."""
    team = teams.add("greedy")
    limits = {"memory": "64Mi", "nvidia.com/gpu": "64", "hugepages-2Mi": "1Ti"}
    everything = {"resources": {"limits": limits}}
    assert team.create_pod(container=everything).is_ok
    admin, spec = teams.root.within("greedy"), {"hard": {"requests.nvidia.com/gpu": "0"}}
    assert admin.create(kinds.RESOURCE_QUOTAS, "gpus", spec=spec).is_ok
    wait_until(lambda: "used" in team.get(kinds.RESOURCE_QUOTAS, "gpus")["status"], "it counts")
    assert team.create_pod(container=everything).is_denied("exceeded quota: gpus")


def test_low_priorities(teams: Teams, shop: Member) -> None:
    """It can preempt pods below the default priority."""
    other = teams.add_ordinary_namespace("batch")
    assert teams.root.create(kinds.PRIORITY_CLASSES, "low", value=-1).is_ok
    node = teams.root.get(kinds.NODES, "simulated-0")
    most = {"resources": {"requests": {"cpu": f"{int(node['status']['allocatable']['cpu']) - 1}"}}}
    assert other.create_pod(
        "low", most, priorityClassName="low", terminationGracePeriodSeconds=0
    ).is_ok
    wait_until(lambda: other.get(kinds.PODS, "low")["spec"].get("nodeName"), "it is scheduled")
    assert shop.create_pod(container={"resources": {"requests": {"cpu": "1100m"}}}).is_ok
    wait_until(lambda: other.get(kinds.PODS, "low").get("code") == 404, "it is preempted")


def test_delays(teams: Teams) -> None:
    """It can delay a drain or its own deletion."""
    team = teams.add("stubborn")
    assert team.create(
        kinds.PODS, "a", metadata={"finalizers": ["a.example/b"]}, spec=pod_spec()
    ).is_ok
    assert team.create(kinds.POD_DISRUPTION_BUDGETS, spec={"minAvailable": 1, "selector": {}}).is_ok
    wait_until(lambda: team.get(kinds.PODS, "a")["status"]["phase"] == "Running", "it runs")
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "a"}}
    assert (
        teams.root.send("POST", kinds.PODS.path("stubborn", "a", "eviction"), eviction).status
        == 429
    )
    assert teams.root.delete(kinds.NAMESPACES, "stubborn").is_ok
    wait_until(
        lambda: "a.example/b" in str(teams.root.get(kinds.NAMESPACES, "stubborn")), "it waits"
    )


def test_certificates(shop: Member) -> None:
    """It can present a certificate for any name: nothing reads the Secret of an Ingress."""
    data = {"tls.crt": "for any name", "tls.key": "any"}
    assert shop.create(kinds.SECRETS, "unread", type="kubernetes.io/tls", stringData=data).is_ok
    tls = [{"hosts": ["shop.example.com"], "secretName": "unread"}]
    assert shop.create_ingress("shop.example.com", tls=tls).is_ok


@pytest.mark.usefixtures("shop")
def test_rules_without_a_host(teams: Teams) -> None:
    """It can be shadowed by a rule without a host."""
    created = teams.root.within("default").create_ingress("")
    assert created.is_ok
    assert "also matches those of teams" in created.text
