"""Broken references and harmful policies: each case has a mistake, and its correction."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

import pytest
from tests.support.cost import calls_on_loop
from tests.support.orchestrator.diagnosis import (
    JUST_NOW,
    Json,
    Stored,
    condition,
    crashed,
    evaluator_of,
    pod,
    stored,
    workload,
)

from decube.kube import kinds
from decube.kube.metadata import key_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.apiserver.diagnosis.findings import Diagnosis

WEB = {"matchLabels": {"app": "web"}}
DB = {"matchLabels": {"app": "db"}}
HTTP = {"ports": [{"name": "http", "containerPort": 8080}]}
MOUNT = {"volumeMounts": [{"name": "files", "mountPath": "/files"}]}
SETTINGS = stored(kinds.CONFIG_MAPS, "settings", data={"url": "postgres://db:5432/shop"})
LOGIN = stored(kinds.SECRETS, "login", data={"url": "YQ=="}, type="Opaque")
REGISTRY = stored(kinds.SECRETS, "registry", data={}, type="kubernetes.io/dockerconfigjson")
ACCOUNT = stored(kinds.SERVICE_ACCOUNTS, "web")
ROLE = stored(kinds.ROLES, "reader")
CONFIG = [SETTINGS, LOGIN, REGISTRY, ACCOUNT, ROLE]


def app(
    container: Json | None = None, status: Json | None = None, **fields: object
) -> list[Stored]:
    """Return the Deployment `web` with its pod, which is ready unless it has another status."""
    spec = {"containers": [{"name": "main", "image": "any", **(container or {})}], **fields}
    counts = {"replicas": 1, "updatedReplicas": 1, "readyReplicas": 0 if status else 1}
    deployment = workload(kinds.DEPLOYMENTS, "web", None, 1, **counts)
    deployment[1]["spec"]["template"]["spec"] = spec
    replicas = workload(kinds.REPLICA_SETS, "web", deployment, 1, **counts)
    running = pod("web-1", replicas, {"labels": {"app": "web"}}, **(status or {}))
    running[1]["spec"] = {"nodeName": "one", **spec}
    return [deployment, replicas, running]


def variable(field: str, name: str, key: str, **more: object) -> Json:
    return {"env": [{"name": "A", "valueFrom": {field: {"name": name, "key": key, **more}}}]}


def mounting(**source: object) -> list[Stored]:
    return app(MOUNT, volumes=[{"name": "files", **source}])


def items(key: str) -> Json:
    return {"items": [{"key": key, "path": "file"}]}


def policy(direction: str, selector: Json, *rules: Json, name: str = "only") -> Stored:
    spec = {"podSelector": selector, "policyTypes": [direction], direction.lower(): list(rules)}
    return stored(kinds.NETWORK_POLICIES, name, spec=spec)


def ports(port: int | str, protocol: str = "TCP", **more: int) -> Json:
    return {"ports": [{"port": port, "protocol": protocol, **more}]}


def service(
    name: str = "web", port: int = 80, target: int | str = "http", **spec: object
) -> Stored:
    own = {"selector": {"app": name}, "ports": [{"port": port, "targetPort": target}]}
    return stored(kinds.SERVICES, name, spec=own | {"clusterIP": "10.96.0.9"} | spec)


def binding(role: str = "reader", account: str = "web", namespace: str = "default") -> Stored:
    subjects = [{"kind": "ServiceAccount", "name": account, "namespace": namespace}]
    reference = {"kind": "Role", "name": role}
    return stored(kinds.ROLE_BINDINGS, "reads", roleRef=reference, subjects=subjects)


def crashing(container: Json | None = None) -> list[Stored]:
    return app(container, crashed(), serviceAccountName="web")


def client(*policies: Stored, port: int = 5432) -> list[Stored]:
    database = pod("db-0", None, {"labels": {"app": "db"}})
    setting = variable("configMapKeyRef", "settings", "url")
    return [*crashing(setting), database, service("db", port, 5432), *policies]


def ingress(**spec: object) -> list[Stored]:
    spec |= {"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}}
    tls = stored(kinds.SECRETS, "tls", data={"tls.crt": "", "tls.key": ""})
    spec.setdefault("ingressClassName", "nginx")
    others = [tls, stored(kinds.INGRESS_CLASSES, "nginx"), service(), *app(HTTP)]
    return [stored(kinds.INGRESSES, "web", spec=spec), *others]


def stateful_set(service_name: str) -> list[Stored]:
    db = workload(kinds.STATEFUL_SETS, "db", replicas=1, readyReplicas=1)
    db[1]["spec"]["serviceName"] = service_name
    return [db, service("db", clusterIP="None"), service(clusterIP="None")]


def autoscaler(target: str, resource: str) -> list[Stored]:
    metric = {"resource": {"name": resource, "target": {"type": "Utilization"}}}
    reference = {"apiVersion": "apps/v1", "kind": "Deployment", "name": target}
    spec = {"scaleTargetRef": reference, "metrics": [metric]}
    requests = {"resources": {"requests": {"cpu": "1"}}}
    return [stored(kinds.HORIZONTAL_POD_AUTOSCALERS, "web", spec=spec), *app(requests)]


def budget(allowed: int, selector: Json = WEB, name: str = "keep") -> Stored:
    status = {"observedGeneration": 1, "disruptionsAllowed": allowed, "expectedPods": 1}
    status |= {"currentHealthy": 1, "desiredHealthy": 1 - allowed}
    return stored(kinds.POD_DISRUPTION_BUDGETS, name, spec={"selector": selector}, status=status)


def drain(*budgets: Stored, is_cordoned: bool = True) -> list[Stored]:
    spec = {"unschedulable": is_cordoned}
    return [
        stored(kinds.NODES, "one", spec=spec, status=condition("Ready", "True")),
        *app(),
        *budgets,
    ]


def namespace(level: str) -> Stored:
    labels = {"pod-security.kubernetes.io/enforce": level}
    return stored(kinds.NAMESPACES, "default", metadata={"labels": labels})


def limit_range(**limit: object) -> Stored:
    return stored(kinds.LIMIT_RANGES, "limits", spec={"limits": [{"type": "Container", **limit}]})


QUOTA = stored(kinds.RESOURCE_QUOTAS, "team", spec={"hard": {"limits.cpu": "4"}})
DNS = ports(53, "UDP")
CASES: list[tuple[Callable[..., list[Stored]], object, object, str]] = [
    (
        lambda key: app(variable("configMapKeyRef", "settings", key)),
        "URL",
        "url",
        "settings has no key URL; it has url",
    ),
    (lambda key: app(variable("secretKeyRef", "login", key)), "URL", "url", "login has no key URL"),
    (
        lambda flag: app(variable("secretKeyRef", "none", "a", optional=flag)),
        False,
        True,
        "Secret none does not",
    ),
    (
        lambda name: app({"envFrom": [{"secretRef": {"name": name}}]}),
        "none",
        "login",
        "Secret none does not",
    ),
    (
        lambda key: mounting(configMap={"name": "settings", **items(key)}),
        "a",
        "url",
        "has no key a",
    ),
    (lambda name: mounting(secret={"secretName": name}), "none", "login", "Secret none does not"),
    (
        lambda key: mounting(projected={"sources": [{"secret": {"name": "login", **items(key)}}]}),
        "a",
        "url",
        "has no key a",
    ),
    (
        lambda name: app(imagePullSecrets=[{"name": name}]),
        "none",
        "registry",
        "Secret none does not",
    ),
    (
        lambda name: app(imagePullSecrets=[{"name": name}]),
        "login",
        "registry",
        "has the type Opaque",
    ),
    (lambda size: app({"resources": {"limits": {"memory": size}}}), "256m", "256M", "only 256m"),
    (
        lambda uid: app(
            {"securityContext": {"runAsUser": uid}}, securityContext={"runAsNonRoot": True}
        ),
        0,
        1000,
        "runAsNonRoot and user 0",
    ),
    (lambda name: app(serviceAccountName=name), "none", "web", "ServiceAccount none does not"),
    (lambda name: app(priorityClassName=name), "none", "", "PriorityClass none does not"),
    (lambda name: app(runtimeClassName=name), "none", "", "RuntimeClass none does not"),
    (
        lambda port: app(HTTP | {"livenessProbe": {"httpGet": {"port": port}}}),
        "web",
        "http",
        "livenessProbe on the port web",
    ),
    (
        lambda level: [*app(hostPID=True), namespace(level)],
        "baseline",
        "privileged",
        "enforces PodSecurity",
    ),
    (
        lambda cpu: [*app({"resources": {"limits": {"cpu": cpu}}}), limit_range(max={"cpu": "1"})],
        "2",
        "1",
        "LimitRange limits rejects",
    ),
    (
        lambda more: [*app(), QUOTA, *more],
        [],
        [limit_range(default={"cpu": "1"})],
        "team requires limits.cpu",
    ),
    (
        lambda rule: [*crashing(), policy("Egress", {}, rule)],
        ports(53),
        DNS,
        "only allows no egress to DNS",
    ),
    (
        lambda more: [*crashing(), policy("Egress", WEB), *more],
        [],
        [policy("Egress", {}, DNS, name="dns")],
        "only allows no egress to DNS",
    ),
    (
        lambda peer: [*crashing(), policy("Egress", {}, DNS | {"to": [peer]})],
        {"podSelector": DB},
        {"ipBlock": {"cidr": "10.0.0.0/8"}},
        "no egress to DNS",
    ),
    (
        lambda port: client(policy("Egress", WEB, DNS, ports(port))),
        5433,
        5432,
        "no egress to 5432/TCP",
    ),
    (
        lambda peer: client(policy("Ingress", DB, {"from": [{"podSelector": peer}]})),
        DB,
        WEB,
        "no ingress to 5432/TCP",
    ),
    (
        lambda port: [*crashing(), *client()[3:], policy("Egress", WEB, DNS, ports(port))],
        5433,
        5432,
        "of the Service db",
    ),
    (lambda port: client(port=port), 80, 5432, "Service db has no port 5432"),
    (lambda role: [*crashing(), binding(role)], "none", "reader", "Role none does not"),
    (
        lambda name: [*crashing(), binding(account=name)],
        "wep",
        "web",
        "ServiceAccount wep does not",
    ),
    (
        lambda name: [*crashing(), binding(namespace=name)],
        "shop",
        "default",
        "in the namespace shop",
    ),
    (lambda role: [binding(role)], "none", "reader", "Role none does not"),
    (lambda name: [binding(account=name)], "wep", "web", "ServiceAccount wep does not"),
    (
        lambda rule: [service(), *app(HTTP), policy("Ingress", WEB, rule)],
        ports(80),
        ports("http"),
        "no ingress to 8080/TCP",
    ),
    (
        lambda end: [service(), *app(HTTP), policy("Ingress", {}, ports(80, endPort=end))],
        90,
        9000,
        "no ingress to 8080/TCP",
    ),
    (
        lambda more: [service(selector=more), *app(HTTP)],
        {},
        {"app": "web"},
        "no selector and no endpoints",
    ),
    (lambda name: ingress(ingressClassName=name), "none", "nginx", "IngressClass none does not"),
    (lambda name: ingress(tls=[{"secretName": name}]), "none", "tls", "Secret none does not"),
    (lambda name: ingress(tls=[{"secretName": name}]), "login", "tls", "has no key tls.crt"),
    (
        lambda port: [*ingress(), policy("Ingress", WEB, ports(port))],
        80,
        8080,
        "no ingress to 8080/TCP",
    ),
    (stateful_set, "none", "db", "Service none does not"),
    (stateful_set, "web", "db", "Service web selects other pods"),
    (partial(autoscaler, resource="cpu"), "none", "web", "Deployment none does not"),
    (partial(autoscaler, "web"), "memory", "cpu", "has no request for memory"),
    (lambda selector: [budget(1, selector), *app()], DB, WEB, "protects nothing"),
    (lambda allowed: drain(budget(allowed)), 0, 1, "keep allows no eviction"),
    (lambda flag: drain(budget(0), is_cordoned=flag), True, False, "keep allows no eviction"),
    (lambda other: drain(budget(1), budget(1, other, "more")), WEB, DB, "the same pods as more"),
]


async def why(objects: list[Stored], hidden: str = "") -> Diagnosis:
    kind, obj = objects[0]
    async with evaluator_of([*objects, *CONFIG]) as evaluator:
        return await evaluator.diagnose(
            kind, *key_of(obj), lambda read, *_: read.resource != hidden
        )


def root_of(diagnosis: Diagnosis) -> str:
    return "".join(f"{root.kind} {root.name} {root.message}" for root in diagnosis.causes[-1:])


@pytest.mark.parametrize(
    ("build", "wrong", "right", "root"), CASES, ids=[case[3] for case in CASES]
)
async def test_a_mistake_is_named_and_its_correction_is_not(
    build: Callable[[object], list[Stored]], wrong: object, right: object, root: str
) -> None:
    diagnosis = await why(build(wrong))
    assert root in root_of(diagnosis)
    assert diagnosis.next_step
    diagnosis = await why(build(right))
    assert root_of(diagnosis) in ("", "Pod web-1 fails: its container main exits with code 1")
    assert (diagnosis.hints, diagnosis.not_checked) == ([], [])


async def test_a_suspicion_is_only_a_hint_for_a_healthy_workload() -> None:
    objects = [*app(serviceAccountName="web"), policy("Egress", {}), binding("none")]
    diagnosis = await why(objects)
    assert diagnosis.causes == []
    assert [hint.reason for hint in diagnosis.hints] == ["RoleNotFound", "DnsNotAllowed"]


def sub_path(key: str) -> list[Stored]:
    mount = {"volumeMounts": [{"name": "files", "mountPath": "/url", "subPath": key}]}
    return app(mount, volumes=[{"name": "files", "configMap": {"name": "settings"}}])


def cron_job(pool: str) -> list[Stored]:
    template = {"spec": {"containers": [], "nodeSelector": {"pool": pool}}}
    spec = {"schedule": "0 3 * * *", "suspend": True}
    job = stored(
        kinds.CRON_JOBS, "a", spec=spec | {"jobTemplate": {"spec": {"template": template}}}
    )
    return [job, stored(kinds.NODES, "one", metadata={"labels": {"pool": "web"}})]


def memory(field: str, amount: str) -> list[Stored]:
    return app({"resources": {field: {"memory": amount}}})


@pytest.mark.parametrize(
    ("build", "wrong", "right", "reason"),
    [
        (sub_path, "uri", "url", "KeyNotFound"),
        (cron_job, "batch", "web", "NoMatchingNodes"),
        (partial(memory, "requests"), "256m", "1", "WrongMemoryUnit"),
    ],
)
async def test_a_setting_that_may_be_meant_is_a_hint(
    build: Callable[[str], list[Stored]], wrong: str, right: str, reason: str
) -> None:
    diagnosis = await why(build(wrong))
    assert (diagnosis.causes, [hint.reason for hint in diagnosis.hints]) == ([], [reason])
    assert (await why(build(right))).hints == []


async def test_the_list_of_problems_has_no_mistakes_without_effect() -> None:
    objects = [*app(variable("secretKeyRef", "none", "a")), policy("Egress", {}), binding("none")]
    async with evaluator_of(objects) as evaluator:
        assert await evaluator.list_problems(lambda *_: True) == []


@pytest.mark.parametrize(
    ("hidden", "objects"),
    [
        ("secrets", app(variable("secretKeyRef", "login", "URL"))),
        ("secrets", app(imagePullSecrets=[{"name": "none"}])),
        ("networkpolicies", [*app(), policy("Egress", {})]),
        ("roles", [*app(serviceAccountName="web"), binding("none")]),
        ("rolebindings", [*app(serviceAccountName="web"), binding("none")]),
        ("poddisruptionbudgets", drain(budget(0))),
        ("pods", drain(budget(0))),
    ],
)
async def test_what_the_user_may_not_read_is_not_checked(
    hidden: str, objects: list[Stored]
) -> None:
    diagnosis = await why(objects, hidden)
    assert (diagnosis.causes, diagnosis.hints, diagnosis.stopped) == ([], [], "")
    assert hidden in "".join(diagnosis.not_checked)


async def test_a_kind_without_a_rule_is_not_checked() -> None:
    assert not (await why([stored(kinds.CONFIG_MAPS, "other")])).checked
    assert (await why(app())).checked


@pytest.mark.parametrize(
    ("started", "is_looping"),
    [(JUST_NOW, True), ("2026-01-01T12:29:30Z", True), ("2026-01-01T12:29:00Z", False)],
)
async def test_a_crash_loop_is_found_until_a_run_outlasts_the_last_one(
    started: str, *, is_looping: bool
) -> None:
    """It left the list of problems whenever its pod was ready."""
    objects = app()
    container = crashed()["containerStatuses"][0]
    container |= {"restartCount": 3, "state": {"running": {"startedAt": started}}}
    last_run = {"startedAt": "2026-01-01T12:27:00Z", "finishedAt": "2026-01-01T12:27:40Z"}
    container["lastState"]["terminated"] |= last_run
    objects[2][1]["status"]["containerStatuses"] = [container]
    assert ("exits with code 1" in root_of(await why(objects))) is is_looping
    async with evaluator_of(objects) as evaluator:
        problems = await evaluator.list_problems(lambda *_: True)
    assert [problem.severity for problem in problems] == ["error"] * is_looping


@pytest.mark.parametrize(
    ("revision", "partition", "is_outdated"), [("1", 0, True), ("2", 0, False), ("1", 1, False)]
)
async def test_a_failing_pod_of_an_earlier_template_is_to_be_deleted(
    revision: str, partition: int, *, is_outdated: bool
) -> None:
    db = workload(kinds.STATEFUL_SETS, "db", replicas=1, updateRevision="2")
    db[1]["spec"]["updateStrategy"] = {"rollingUpdate": {"partition": partition}}
    failing = pod("db-0", db, {"labels": {"controller-revision-hash": revision}}, **crashed())
    assert ("delete pod/db-0" in (await why([db, failing])).next_step) == is_outdated


async def test_the_work_of_a_plan_is_linear_in_workloads_and_policies() -> None:
    async def calls(count: int) -> int:
        objects: list[Stored] = []
        for name in (f"app-{index}" for index in range(count)):
            labels = {"app": name}
            objects += [workload(kinds.DEPLOYMENTS, name), pod(name, None, {"labels": labels})]
            objects += [service(name, 80, 80), budget(1, {"matchLabels": labels}, name)]
            objects.append(policy("Ingress", {"matchLabels": labels}, ports(80), name=name))
        async with evaluator_of(objects) as evaluator:
            mistakes = partial(evaluator.list_mistakes, lambda *_: True)
            assert await mistakes() == []
            return await calls_on_loop(mistakes)

    assert await calls(60) < 5 * await calls(15)
