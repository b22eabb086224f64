"""The translation of names, networks, and the labels of proxies."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from decube.agent.runtime.dns import pod_dns_config, pod_etc_hosts_content
from decube.applications.compose.inputs import Inputs
from decube.applications.compose.options import read_options
from decube.applications.compose.project import Findings, Project
from decube.applications.compose.translation import translate
from decube.applications.consents import Transition, find_consents
from decube.applications.names import RESOURCES, reference_of
from decube.applications.projects.joined_networks import (
    find_closed_networks,
    networks_by_application,
    new_networks,
)
from decube.applications.task_pods import task_template
from decube.backups.server.restoring.copies import judge_copy
from decube.client.kubernetes.discovery import ApiResource
from decube.kit.errors import Invalid
from decube.kube.docker.compose_networks import NAMES, SHARED_NAMES
from decube.model.addons import sites
from decube.model.selector import read_selector
from decube.object_transfer.items import Item

Json = dict[str, Any]
ROUTER, MIDDLEWARE = "traefik.http.routers.web", "traefik.http.middlewares.m"
WITH_DOMAIN = {"expose": ["80"], "x-decube": {"domains": ["shop.test"]}}


def run(services: Json, top: Json | None = None) -> Json:
    services = {name: {"image": "app", **service} for name, service in services.items()}
    project = Project({"name": "shop", "services": services, **(top or {})}, Path("/absent"))
    objects = translate(Inputs(project, read_options(project), {}, {}), Findings())
    return {reference_of(obj): obj for obj in objects}


def on(*networks: str) -> Json:
    return {"networks": dict.fromkeys(networks)}


def as_pod(template: Json) -> Any:  # noqa: ANN401
    metadata = template["metadata"] | {"name": "pod", "namespace": "shop"}
    status = {"podIPs": [{"ip": "10.244.1.2"}], "hostIPs": [{"ip": "192.0.2.1"}]}
    return {"metadata": metadata, "spec": template["spec"], "status": status}


def admits(policy: Json, labels: Json) -> bool:
    """Return whether a pod of the same namespace may connect to any port."""
    peers = policy["spec"]["ingress"][0]["from"]
    selectors = (peer["podSelector"] for peer in peers if "namespaceSelector" not in peer)
    return any(read_selector(selector).matches(labels) for selector in selectors)


def test_only_the_services_of_a_network_and_their_tasks_reach_each_other() -> None:
    services = {"db": on("back"), "api": on("back", "front"), "proxy": on("front")}
    objects = run(services, {"networks": {"back": {"internal": True}, "front": {}}})
    policy = objects["networkpolicy/db.networks"]
    for name, is_admitted in (("api", True), ("proxy", False)):
        workload = objects[f"deployment/{name}"]
        for template in (workload["spec"]["template"], task_template(workload, "run")):
            assert admits(policy, template["metadata"]["labels"]) == is_admitted
    assert not admits(policy, {"decube.io/application": "blog", "decube.io/service": "api"})
    assert admits(policy, {"decube.io/application": "shop", "decube.io/service": "renamed"})
    restricted = [name for name, obj in objects.items() if "egress" in obj.get("spec", {})]
    assert restricted == ["networkpolicy/db.networks", "networkpolicy/db.tasks"]


def test_only_public_ports_are_open_to_all() -> None:
    ports = [{"target": 80, "published": "8000"}, {"target": 81}]
    (_, public) = run({"web": {"ports": ports}})["networkpolicy/web.networks"]["spec"]["ingress"]
    assert public == {"ports": [{"port": 80, "protocol": "TCP"}]}


def test_isolation_can_be_left_to_hand_written_policies() -> None:
    objects = run({"web": {}}, {"x-decube": {"isolation": False}})
    assert not [name for name in objects if name.startswith("networkpolicy/")]


@pytest.mark.parametrize(
    ("services", "cluster", "effect"),
    [
        ({"a": {}, "b": {}}, {}, ""),
        ({"a": {}}, {"has_neighbours": True}, "from other applications"),
        ({"a": {}}, {"has_own_policies": True}, "own NetworkPolicies"),
        ({"a": on("open"), "b": {}}, {}, "without a common network"),
        ({"a": on("closed")}, {}, "outgoing"),
    ],
)
def test_the_first_isolation_asks_if_it_may_cut_connections(
    services: Json, cluster: Json, effect: str
) -> None:
    objects = list(run(services, {"networks": {"closed": {"internal": True}}}).values())
    running = [obj for obj in objects if obj["kind"] != "NetworkPolicy"]
    consents = find_consents(Transition(running, objects, **cluster))
    assert [effect in consent.action for consent in consents] == [True] * bool(effect)
    for earlier in ([], objects):
        assert not find_consents(Transition(earlier, objects, **cluster))


def test_only_a_network_with_a_stated_name_is_shared() -> None:
    networks = {"own": {"name": "shop_own"}, "bus": {"name": "the_bus", "external": True}}
    db = {"networks": {"own": {"aliases": ["private"]}, "bus": {"aliases": ["SQL"]}}}
    objects = run({"db": db, "cache": on("own")}, {"networks": networks})
    shared = objects["service/db-address"]["metadata"]["annotations"][SHARED_NAMES]
    assert shared == "db.the-bus,sql.the-bus,shop-db-1.the-bus"
    assert SHARED_NAMES not in objects["service/cache-address"]["metadata"]["annotations"]
    pod = as_pod(objects["deployment/db"]["spec"]["template"])
    searches = pod_dns_config(pod, ("10.96.0.10",), "cluster.local").searches
    assert searches[:2] == ("shop.svc.cluster.local", "the-bus.net.cluster.local")


@pytest.mark.parametrize("reference", ["service/db-address", "deployment/db"])
def test_a_restored_copy_leaves_shared_networks(reference: str) -> None:
    obj = run({"db": on("the-bus")}, {"networks": {"the-bus": {"external": True}}})[reference]
    kind = ApiResource(RESOURCES[obj["kind"]], obj["kind"], True, frozenset(), (), (), ())  # noqa: FBT003
    copy = judge_copy(Item(kind, obj)).item
    assert copy is not None
    assert ("the-bus" in str(obj), "the-bus" in str(copy.obj)) == (True, False)


def test_a_service_has_all_names_that_docker_gives_it() -> None:
    db = {"hostname": "db.example.com", "networks": {"default": {"aliases": ["1st"]}}, "scale": 2}
    objects = run({"My_DB": db, "web": {"links": ["My_DB:old_db"]}})
    names = objects["service/my-db-address"]["metadata"]["annotations"][NAMES]
    assert names == "my-db,my_db,db.example.com,1st,old_db,shop-my_db-1,shop-my_db-2"
    with pytest.raises(Invalid, match=r"services\.web\.hostname: a\.\.b is not a name"):
        run({"web": {"hostname": "a..b"}})


def test_a_link_brings_back_the_numbered_name_that_a_container_name_replaces() -> None:
    for web, expected in (({}, "db,own"), ({"links": ["db"]}, "db,own,shop-db-1")):
        objects = run({"db": {"container_name": "own"}, "web": web})
        assert objects["service/db-address"]["metadata"]["annotations"][NAMES] == expected


def test_a_pod_knows_its_own_names_and_its_node_but_a_task_is_not_its_service() -> None:
    web = {"container_name": "the_web", "extra_hosts": ["host.docker.internal=host-gateway"]}
    workload = run({"web": web})["deployment/web"]
    hosts = pod_etc_hosts_content(as_pod(workload["spec"]["template"]), "cluster.local")
    assert hosts.endswith("10.244.1.2\tweb\tthe_web\n192.0.2.1\thost.docker.internal\n")
    assert "web" not in pod_etc_hosts_content(as_pod(task_template(workload, "a")), "cluster.local")


@pytest.mark.parametrize(
    ("name", "value"),
    [
        (f"{MIDDLEWARE}.basicauth.users", "ann:secret"),
        (f"{MIDDLEWARE}.ipAllowList.sourceRange", "10.0.0.0/8"),
        (f"{ROUTER}.middlewares", "secret@file"),
        (f"{ROUTER}.rule", "Host(`a`) && PathPrefix(`/secret`)"),
        (f"{ROUTER}.rule", "Host(`a`) && ClientIP(`10.0.0.0/8`)"),
        (f"{ROUTER}.entrypoints", "vpn"),
        (f"{ROUTER}.tls.options", "mutual@file"),
        ("traefik.frontend.auth.basic", "ann:secret"),
        ("caddy.basicauth.ann", "secret"),
        ("caddy_1.import", "secret"),
        ("caddy.tls.client_auth.mode", "require"),
        ("com.github.nginx-proxy.nginx-proxy.ssl_verify_client", "on"),
    ],
)
def test_a_domain_never_drops_a_restriction(name: str, value: str) -> None:
    for section, service in (
        ("labels", {"labels": {name: value}}),
        ("deploy.labels", {"deploy": {"labels": {name: value}}}),
    ):
        assert "deployment/web" in run({"web": service})
        with pytest.raises(Invalid, match=f"services.web.{section}.{name}: ") as raised:
            run({"web": service | WITH_DOMAIN})
        assert "secret" not in str(raised.value)


def test_nginx_proxy_has_restrictions_in_variables() -> None:
    variables = {"VIRTUAL_HOST": "shop.test", "NETWORK_ACCESS": "internal"}
    with pytest.raises(Invalid, match=r"services\.web\.environment\.NETWORK_ACCESS"):
        run({"web": {"environment": variables} | WITH_DOMAIN})


def test_labels_that_only_route_are_accepted() -> None:
    labels = {
        "traefik.enable": "true",
        f"{ROUTER}.rule": "Host(`a.test`) || Host(`b.test`)",
        f"{ROUTER}.entrypoints": "websecure",
        f"{ROUTER}.middlewares": "m@docker",
        f"{ROUTER}.tls.certresolver": "acme",
        f"{MIDDLEWARE}.compress": "true",
        "caddy": "a.test",
        "caddy.reverse_proxy": "{{upstreams 80}}",
    }
    assert "ingress/shop.test" in run({"web": {"labels": labels} | WITH_DOMAIN})


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("absent_default", ["absent"]),
        ("mall_back", ["mall"]),
        ("mall_bus", []),
        ("shop_default", []),
        ("shop_admin_back", ["shop-admin"]),
        ("made_by_hand", []),
    ],
)
def test_a_network_that_its_project_does_not_share_needs_consent(
    name: str, expected: list[str]
) -> None:
    networks = {"other": {"name": name, "external": True}}
    objects = list(run({"web": on("other")}, {"networks": networks}).values())
    others = {"mall": {"mall-bus"}, "shop-admin": set[str]()}
    closed = find_closed_networks("shop", new_networks((), objects), others)
    assert list(closed.values()) == expected
    consents = find_consents(Transition((), objects, closed_networks=closed))
    assert [consent.code for consent in consents] == ["join-network"] * len(expected)
    assert not new_networks(objects, objects)


@pytest.mark.parametrize(
    ("namespace", "teams", "networks"),
    [("b", (), {"bus"}), ("b", ("a",), set()), ("b", ("b",), set()), ("a", ("a",), {"bus"})],
)
def test_no_network_leaves_or_enters_the_namespace_of_a_team(
    namespace: str, teams: tuple[str, ...], networks: set[str]
) -> None:
    web = run({"web": on("bus")}, {"networks": {"bus": {"name": "bus"}}})["deployment/web"]
    web["metadata"]["namespace"] = "a"
    assert networks_by_application([web], namespace, teams) == {"shop": networks}


HASH = "ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="  # of "password"
LOCK = {f"{ROUTER}.middlewares": "m@docker", f"{MIDDLEWARE}.basicAuth.users": HASH}


@pytest.mark.parametrize(
    "service",
    [
        WITH_DOMAIN | {"labels": LOCK},
        WITH_DOMAIN | {"x-decube": {"domains": ["shop.test"], "passwords": {"ann": "password"}}},
    ],
    ids=["labels", "x-decube"],
)
def test_a_password_is_only_in_a_secret_and_goes_only_with_consent(service: Json) -> None:
    objects = run({"web": service})
    secret = objects.pop("secret/web-password")
    assert sites.read_users(secret["data"]) == [HASH]
    assert sites.password_secret_of(objects["ingress/shop.test"]) == "web-password"
    assert "{SHA}" not in str(objects)
    opened = Transition(list(objects.values()), list(run({"web": WITH_DOMAIN}).values()))
    assert [consent.code for consent in find_consents(opened)] == ["drop-password"]


@pytest.mark.parametrize(
    "labels",
    [
        {f"{MIDDLEWARE}.basicAuth.users": "ann:secret"},
        {f"{MIDDLEWARE}.basicauth.headerfield": "X-User"},
        {f"{MIDDLEWARE}.basicauth.usersfile": "/users"},
        {f"{ROUTER}.middlewares": "m,n", "traefik.http.middlewares.n.basicauth.users": HASH},
    ],
)
def test_a_password_that_would_work_differently_is_rejected(labels: Json) -> None:
    with pytest.raises(Invalid, match=r"services\.web\.labels") as raised:
        run({"web": WITH_DOMAIN | {"labels": LOCK | labels}})
    assert "secret" not in str(raised.value)


def test_only_a_deployment_with_the_target_gets_a_redirect() -> None:
    redirects = {"x-decube": {"redirects": ["www.shop.test=shop.test", "www.b.test=b.test"]}}
    objects = run({"web": WITH_DOMAIN}, redirects)
    assert sites.redirect_target_of(objects["ingress/www.shop.test"]) == "shop.test"
    assert objects["ingress/www.shop.test"]["spec"]["tls"][0]["hosts"] == ["www.shop.test"]
    assert "ingress/www.b.test" not in objects
