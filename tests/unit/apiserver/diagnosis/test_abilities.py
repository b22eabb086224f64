"""What works in a small shop, what a change takes away, and what `why` then says."""

from __future__ import annotations

from copy import deepcopy
from typing import TYPE_CHECKING

import pytest
from tests.support.cost import calls_on_loop
from tests.support.orchestrator.diagnosis import (
    EARLIER,
    JUST_NOW,
    Json,
    Stored,
    condition,
    crashed,
    evaluator_of,
    pod,
    stored,
    warning,
    workload,
)

from decube.apiserver.diagnosis.abilities.survey import AbilitySurvey
from decube.kube import kinds
from decube.kube.metadata import key_of, name_of
from decube.kube.pods import LOOPBACK_REASON, describe_loopback_port

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.apiserver.diagnosis.findings import Diagnosis
    from decube.kube.kinds import ResourceKind

ADDON = {"decube.io/addon": "ingress"}
SYSTEM = {"namespace": "kube-system"}
OWN_NAMESPACE = {"podSelector": {}}
OF_SYSTEM = {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}}}
MOUNT = {"name": "data", "mountPath": "/data"}
CLAIM = {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}
Cluster = dict[str, Stored]


def anybody(*_: object) -> bool:
    return True


def member(_: ResourceKind, namespace: str, __: str) -> bool:
    return namespace == "default"


def app(name: str, container: Json | None = None, **spec: object) -> Cluster:
    """Return a StatefulSet, which needs no ReplicaSet, with its pod and its Service."""
    main = {"name": "main", "ports": [{"containerPort": 80}], **(container or {})}
    owner = workload(kinds.STATEFUL_SETS, name, replicas=1, readyReplicas=1)
    running = pod(f"{name}-0", owner, {"labels": {"app": name}})
    owner[1]["spec"]["template"]["spec"] = {"containers": [main], **spec}
    running[1]["spec"] = {"containers": [main], "nodeName": "one", **spec}
    return {name: owner, f"{name}-0": running, f"service/{name}": service(name)}


def service(name: str, **spec: object) -> Stored:
    own = {"selector": {"app": name}, "ports": [{"port": 80}], "clusterIP": "10.96.0.9"}
    return stored(kinds.SERVICES, name, spec=own | spec)


def ingress(name: str, host: str, backend: str, path: str = "/", **spec: object) -> Stored:
    target = {"service": {"name": backend, "port": {"number": 80}}}
    rule = {"host": host, "http": {"paths": [{"path": path, "backend": target}]}}
    return stored(kinds.INGRESSES, name, spec={"rules": [rule], **spec})


def redirect(host: str, target: str) -> Cluster:
    metadata = {"annotations": {"decube.io/redirect-to": target}}
    spec = {"rules": [{"host": host}]}
    return {"redirect": stored(kinds.INGRESSES, "moved", None, metadata, spec=spec)}


def policy(app_name: str, direction: str, *peers: Json) -> Cluster:
    rules = [{"from" if direction == "Ingress" else "to": list(peers)}] if peers else []
    selector = {"matchLabels": {"app": app_name}}
    spec = {"podSelector": selector, "policyTypes": [direction], direction.lower(): rules}
    return {"policy": stored(kinds.NETWORK_POLICIES, "closed", spec=spec)}


def grant(name: str, resource: str, subject: Json, group: str = "") -> Cluster:
    rule = {"verbs": ["list"], "apiGroups": [group], "resources": [resource]}
    role = {"kind": "ClusterRole", "name": name}
    return {
        f"role/{name}": stored(kinds.CLUSTER_ROLES, name, rules=[rule]),
        f"binding/{name}": stored(
            kinds.CLUSTER_ROLE_BINDINGS, name, roleRef=role, subjects=[subject]
        ),
    }


def quota(pods: int) -> Cluster:
    spec, status = {"hard": {"pods": str(pods)}}, {"used": {"pods": "3"}}
    return {"quota": stored(kinds.RESOURCE_QUOTAS, "team", spec=spec, status=status)}


def web(url: str = "postgres://db:80/shop", account: str = "web") -> Cluster:
    return app("web", {"env": [{"name": "URL", "value": url}]}, serviceAccountName=account)


def database(**mount: object) -> Cluster:
    return app("db", {"volumeMounts": [MOUNT | mount]}, volumes=[CLAIM])


def shop() -> Cluster:
    controller = stored(kinds.DAEMON_SETS, "traefik", metadata=SYSTEM)
    traefik = {"kind": "ServiceAccount", "name": "default", **SYSTEM}
    account = {"kind": "ServiceAccount", "name": "web", "namespace": "default"}
    program = {"controller": "traefik.io/ingress-controller"}
    node = {"podCIDRs": ["10.240.0.0/24"]}
    return {
        **web(),
        **database(),
        **app("worker", {"envFrom": [{"secretRef": {"name": "login", "optional": True}}]}),
        "login": stored(kinds.SECRETS, "login"),
        **grant("traefik", "ingresses", traefik, "networking.k8s.io"),
        **grant("web", "pods", account),
        **grant("ada", "nodes", {"kind": "User", "name": "ada"}),
        "service/worker": service("worker", type="LoadBalancer"),
        "ingress": ingress("shop", "shop.example", "web", tls=[{"hosts": ["shop.example"]}]),
        **redirect("www.shop.example", "shop.example"),
        "class": stored(kinds.INGRESS_CLASSES, "traefik", None, {"labels": ADDON}, spec=program),
        "traefik": pod("traefik-1", controller, {"labels": ADDON, **SYSTEM}),
        "node": stored(kinds.NODES, "one", spec=node, status=condition("Ready", "True")),
        "claim": stored(kinds.PERSISTENT_VOLUME_CLAIMS, "data", status={"phase": "Bound"}),
        "accounts/web": stored(kinds.SERVICE_ACCOUNTS, "web"),
        "accounts/default": stored(kinds.SERVICE_ACCOUNTS, "default"),
        "accounts/traefik": stored(kinds.SERVICE_ACCOUNTS, "default", metadata=SYSTEM),
    }


def changed(changes: dict[str, Stored | None] | Cluster) -> list[Stored]:
    return [item for item in {**shop(), **changes}.values() if item]


async def survey_of(objects: list[Stored], may_read: Callable[..., bool]) -> AbilitySurvey:
    async with evaluator_of(objects) as evaluator:
        return AbilitySurvey(await evaluator.new_view(may_read))


async def losses(changes: Json, may_read: Callable[..., bool] = anybody) -> set[str]:
    """Return each loss as `NAME REASON`, with `?` for a suspicion, and who is affected."""
    before = await survey_of(changed({}), may_read)
    async with evaluator_of(changed(changes)) as evaluator:
        return {
            f"{finding.subject.name} {finding.reason}{'?' * finding.is_suspicion}"
            + "".join(f" {subject.name}" for subject in affected)
            for finding, affected in before.lost_in(await evaluator.new_view(may_read))
        }


async def why(name: str, changes: Json, may_read: Callable[..., bool] = anybody) -> Diagnosis:
    kind, obj = {**shop(), **changes}[name]
    async with evaluator_of(changed(changes)) as evaluator:
        return await evaluator.diagnose(kind, *key_of(obj), may_read)


def text_of(diagnosis: Diagnosis) -> str:
    chain = (f"{cause.name} {cause.message}" for cause in diagnosis.causes)
    return "; ".join((*chain, diagnosis.next_step, diagnosis.stopped))


TLS = {"tls": [{"hosts": ["shop.example"]}]}
INTERNET = {"ipBlock": {"cidr": "0.0.0.0/0"}}
OUTSIDE = {"ipBlock": {"cidr": "0.0.0.0/0", "except": ["10.0.0.0/8"]}}
TAINTED = {"taints": [{"key": "a", "effect": "NoSchedule"}]}
CHANGES: dict[str, tuple[Json, set[str]]] = {
    "a mistyped host": ({"ingress": ingress("shop", "shpo.example", "web")}, {"shop HostLost"}),
    "no certificate": ({"ingress": ingress("shop", "shop.example", "web")}, {"shop HttpsLost"}),
    "a renamed Ingress, and another path": (
        {
            "ingress": ingress("new", "shop.example", "web", **TLS),
            "api": ingress("api", "shop.example", "worker", "/api"),
        },
        set(),
    ),
    "a second Ingress": ({"copy": ingress("copy", "shop.example", "db")}, {"shop DuplicateHost"}),
    "no redirect": ({"redirect": None}, {"moved HostLost"}),
    "another target": (redirect("www.shop.example", "other.example"), {"moved Redirected?"}),
    "a redirect of a live host": (
        redirect("shop.example", "other.example"),
        {"shop DuplicateHost", "moved HostLost"},
    ),
    "another backend": (
        {"ingress": ingress("shop", "shop.example", "worker", **TLS)},
        {"shop Redirected?"},
    ),
    # The worker may have the address in its Secret.
    "no Service": ({"service/db": None}, {"db ServiceLost web worker"}),
    "no load balancer": ({"service/worker": service("worker")}, {"worker UnreachableFromOutside"}),
    "only the own namespace": (
        policy("web", "Ingress", OWN_NAMESPACE),
        {"shop ControllerNotAllowed"},
    ),
    "also the controller": (policy("web", "Ingress", OWN_NAMESPACE, OF_SYSTEM), set()),
    "only addresses outside": (
        policy("db", "Ingress", OUTSIDE),
        {"db ClientsCutOff web worker"},
    ),
    "no outside": (policy("worker", "Ingress", OWN_NAMESPACE), {"worker UnreachableFromOutside"}),
    "no egress": (policy("web", "Egress"), {"web ServicesCutOff", "web EgressNotAllowed"}),
    "all egress": (policy("web", "Egress", INTERNET), set()),
    "a mistyped address": (web("postgres://bd/shop"), {"web ServiceNotFound"}),
    "an address outside": (web("postgres://db.example/shop"), set()),
    "another mount path": (database(mountPath="/other"), {"db DataUnmounted"}),
    "a read-only mount": (database(readOnly=True), {"db DataReadOnly"}),
    "no database": (
        {"db": None, "db-0": None},
        {"db NoEndpoints web worker", "data DataUnused db"},
    ),
    "no optional Secret": ({"login": None}, {"worker SecretNotFound"}),
    "no binding": (
        {"binding/traefik": None, "role/ada": None},
        {"traefik PermissionLost", "shop ControllerUnavailable", "ada PermissionLost"},
    ),
    "another account": (web(account="default"), {"web PermissionLost"}),
    "a quota at the usage": (quota(3), set()),
    "a quota below it": (quota(2), {"web QuotaFull", "db QuotaFull", "worker QuotaFull"}),
    "no node": (
        {"node": stored(kinds.NODES, "one", spec=TAINTED)},
        {"web NoMatchingNodes", "db NoMatchingNodes", "worker NoMatchingNodes"},
    ),
}


@pytest.mark.parametrize("name", CHANGES)
async def test_a_change_loses_exactly_what_stops_working(name: str) -> None:
    changes, expected = CHANGES[name]
    assert await losses(changes) == expected


@pytest.mark.parametrize(
    ("version", "expected"), [("v3.6.12", {"shop DuplicateHost"}), ("v3.8.3", set())]
)
async def test_a_wildcard_takes_a_host_only_in_an_earlier_traefik(
    version: str, expected: set[str]
) -> None:
    kind, traefik = deepcopy(shop()["traefik"])
    traefik["spec"]["containers"][0]["image"] = f"docker.io/library/traefik:{version}"
    changes = {"traefik": (kind, traefik), "all": ingress("all", "*.example", "db")}
    assert await losses(changes) == expected


async def test_a_team_learns_that_its_policy_locks_out_what_it_cannot_see() -> None:
    closed = policy("web", "Ingress", OWN_NAMESPACE)
    assert await losses(closed, member) == {"shop ControllerNotAllowed", "web OtherNamespaces?"}
    assert "closed allows no ingress" in text_of(await why("ingress", closed, member))


async def test_the_work_of_a_survey_is_linear_in_workloads_and_policies() -> None:
    async def calls(count: int) -> int:
        objects: list[Stored] = []
        for name in (f"app-{index}" for index in range(count)):
            peers = {"podSelector": {"matchLabels": {"app": name}}}, OF_SYSTEM
            objects += [*app(name).values(), ingress(name, f"{name}.example", name)]
            for direction in ("Ingress", "Egress"):
                objects += policy(name, direction, *peers).values()
                objects[-1][1]["metadata"]["name"] = f"{name}-{direction}"
        async with evaluator_of([*objects, *changed({})]) as evaluator:

            async def compare() -> None:
                before = AbilitySurvey(await evaluator.new_view(anybody))
                assert not list(before.lost_in(await evaluator.new_view(anybody)))

            await compare()
            return await calls_on_loop(compare)

    assert await calls(24) < 4.2 * await calls(6)


def with_status(name: str, **status: object) -> Cluster:
    kind, obj = deepcopy(shop()[name])
    obj["status"] |= status
    return {name: (kind, obj)}


def killed(when: str) -> Cluster:
    ended = {"terminated": {"reason": "OOMKilled", "exitCode": 137, "finishedAt": when}}
    return with_status("db-0", containerStatuses=[{"name": "main", "lastState": ended}])


def on_loopback(last_start: str) -> Cluster:
    event = warning(shop()["web-0"], LOOPBACK_REASON, describe_loopback_port(80, "TCP"))
    event[1]["lastTimestamp"] = EARLIER
    status = {"name": "main", "state": {"running": {"startedAt": last_start}}}
    return {"event": event, **with_status("web-0", containerStatuses=[status])}


def lost_database() -> Cluster:
    cluster = web("postgres://bd/shop")
    cluster["web-0"][1]["status"] |= crashed()
    return cluster


def unscheduled(message: str) -> Cluster:
    cluster = with_status("db-0", phase="Pending", **condition("PodScheduled", "False", message))
    del cluster["db-0"][1]["spec"]["nodeName"]
    return cluster


NGINX = stored(kinds.INGRESS_CLASSES, "nginx")
ALIAS = service("web", type="ExternalName", externalName="example.com", selector={})
DEAD_NODE = {
    "node": stored(kinds.NODES, "one", status=condition("Ready", "Unknown")),
    **with_status("db-0", **condition("Ready", "False")),
}
CAUSES: list[tuple[str, Json, str]] = [
    ("ingress", {"class": None}, "the cluster has no IngressClass"),
    ("ingress", {"class": NGINX}, "none is the default"),
    ("ingress", {"traefik": None}, "its ingress controller has no pod"),
    ("ingress", {"binding/traefik": None}, "may not read Ingresses"),
    ("ingress", {"copy": ingress("copy", "shop.example", "db")}, "copy also has shop.example/"),
    ("ingress", {"all": ingress("all", "*.example", "db")}, "all also has *.example/"),
    ("ingress", redirect("shop.example", "other.example"), "moved redirects shop.example to"),
    ("ingress", {"service/web": ALIAS}, "has the type ExternalName"),
    ("ingress", on_loopback(EARLIER), "listen on 0.0.0.0"),
    ("web", on_loopback(EARLIER), "listen on 0.0.0.0"),
    ("db", killed(JUST_NOW), "which has no limit"),
    ("db", quota(2), "team has no room for pods=1: 3 of 2 are in use"),
    ("web-0", lost_database(), "bd does not exist"),
    ("db-0", unscheduled("PersistentVolumeClaim with ReadWriteOncePod access mode"), "Recreate"),
]


@pytest.mark.parametrize(("name", "changes", "text"), CAUSES, ids=[case[2] for case in CAUSES])
async def test_why_names_the_cause(name: str, changes: Json, text: str) -> None:
    assert text in text_of(await why(name, changes))


async def test_why_forgets_what_is_over() -> None:
    assert (await why("ingress", on_loopback(JUST_NOW))).causes == []
    diagnosis = await why("db", killed(EARLIER))
    assert (diagnosis.causes, [hint.reason for hint in diagnosis.hints]) == ([], ["OOMKilled"])


async def test_why_tells_a_team_that_it_may_not_see_the_cause() -> None:
    """With its node dead, a member was sent to the probes of the pod."""
    assert text_of(await why("db-0", DEAD_NODE, member)) == (
        "db-0 is on the node one, which is not ready; "
        "ask an administrator to run `decube why node/one`; you may not get nodes"
    )
    pending = await why("db-0", unscheduled("1 node(s) had untolerated taint(s)"), member)
    assert pending.stopped == "you may not list nodes"
    kind, rival = ingress("secret", "shop.example", "db")
    rival["metadata"]["namespace"] = "other"
    taken = await why("ingress", {"rival": (kind, rival)}, member)
    assert taken.stopped == "you may not read the other Ingress"
    assert name_of(rival) not in str(taken)
