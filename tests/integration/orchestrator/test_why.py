"""`decube why` on a real server, whose controllers, scheduler and admission cause the states."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import logged_in
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.cli import InnerCli

Json = dict[str, Any]


def item(api_version: str, kind: str, path: str, **fields: object) -> Json:
    namespace, _, name = path.rpartition("/")
    metadata = {"name": name} | ({"namespace": namespace} if namespace else {})
    return {"apiVersion": api_version, "kind": kind, "metadata": metadata, **fields}


def template(app: str, container: Json | None = None, **spec: object) -> Json:
    containers = [{"name": "main", "image": "any", **(container or {})}]
    return {"metadata": {"labels": {"app": app}}, "spec": {"containers": containers, **spec}}


def deployment(path: str, container: Json | None = None, replicas: int = 1, **pod: object) -> Json:
    app = path.rpartition("/")[2]
    spec = {"selector": {"matchLabels": {"app": app}}, "template": template(app, container, **pod)}
    return item("apps/v1", "Deployment", path, spec={**spec, "replicas": replicas})


def service(path: str, app: str, target: int | str = 80, protocol: str = "TCP") -> Json:
    spec = {
        "selector": {"app": app},
        "ports": [{"port": 80, "targetPort": target, "protocol": protocol}],
    }
    return item("v1", "Service", path, spec=spec)


def claim(name: str, storage_class: str) -> Json:
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    return item(
        "v1", "PersistentVolumeClaim", name, spec=spec | {"storageClassName": storage_class}
    )


def mounting(name: str, claim_name: str) -> Json:
    return deployment(
        name, volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": claim_name}}]
    )


def ingress(name: str, backend: str, port: int) -> Json:
    spec = {"defaultBackend": {"service": {"name": backend, "port": {"number": port}}}}
    return item("networking.k8s.io/v1", "Ingress", name, spec=spec)


def namespace(name: str, labels: Json) -> Json:
    return item("v1", "Namespace", name) | {"metadata": {"name": name, "labels": labels}}


WEBHOOK = {
    "name": "gate.example.org",
    "admissionReviewVersions": ["v1"],
    "sideEffects": "None",
    "clientConfig": {"service": {"namespace": "hooked", "name": "absent"}},
    "namespaceSelector": {"matchLabels": {"hooked": "yes"}},
    "rules": [
        {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}
    ],
}
FAILING = template("job", {"command": ["sh", "-c", "exit 3"]}, restartPolicy="Never")
OBJECTS = [
    namespace("limited", {}),
    namespace("hooked", {"hooked": "yes"}),
    namespace("strict", {"pod-security.kubernetes.io/enforce": "restricted"}),
    item("v1", "ResourceQuota", "limited/none", spec={"hard": {"pods": "0"}}),
    item("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration", "gate")
    | {"webhooks": [WEBHOOK]},
    claim("classless", ""),
    claim("misnamed", "fast"),
    deployment("fine", {"ports": [{"containerPort": 80}, {"containerPort": 82, "name": "web"}]}),
    service("fine", "fine"),
    deployment("idle", replicas=0),
    service("idle", "idle"),
    service("selector", "typo"),
    service("port-name", "fine", "http"),
    service("port-protocol", "fine", "web", "UDP"),
    service("port-number", "fine", 8080),
    ingress("backend", "absent", 80),
    ingress("port", "fine", 81),
    mounting("classless", "classless"),
    service("classless", "classless"),
    mounting("misnamed", "misnamed"),
    mounting("claimless", "absent"),
    deployment("node-selector", nodeSelector={"disk": "ssd"}),
    deployment("large", {"resources": {"requests": {"cpu": "4000"}}}),
    deployment("host-port", {"ports": [{"containerPort": 80, "hostPort": 80}]}, replicas=2),
    deployment("crash", {"command": ["false"]}),
    deployment("account", serviceAccountName="absent"),
    deployment("priority", priorityClassName="absent"),
    deployment("runtime", runtimeClassName="absent"),
    item("batch/v1", "Job", "job", spec={"backoffLimit": 0, "template": FAILING}),
    deployment("limited/quota"),
    service("limited/quota", "quota"),
    deployment("hooked/webhook"),
    deployment("strict/security"),
]
ROOT_CAUSES = {
    "svc/selector": "no pod has the labels app=typo",
    "svc/port-name": "targets the port http",
    "svc/port-protocol": "targets the port web/UDP",
    "svc/port-number": "targets the port 8080, but its pods declare 80",
    "ingress/backend": "Service absent does not exist",
    "ingress/port": "Service fine has no port 81",
    "svc/classless": "PersistentVolumeClaim classless has no StorageClass",
    "deploy/misnamed": "StorageClass fast does not exist",
    "deploy/claimless": "PersistentVolumeClaim absent does not exist",
    "deploy/node-selector": "didn't match Pod's node affinity/selector",
    "deploy/large": "Insufficient cpu",
    "deploy/host-port": "didn't have free ports",
    "deploy/crash": "container main exits with code 1",
    "deploy/account": "ServiceAccount absent does not exist",
    "deploy/priority": "no PriorityClass with name absent",
    "deploy/runtime": 'RuntimeClass "absent" not found',
    "job/job": "container main exits with code 3",
    "svc/quota -n limited": "exceeded quota: none",
    "deploy/webhook -n hooked": 'failed calling webhook "gate.example.org"',
    "deploy/security -n strict": "violates PodSecurity",
}


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("orchestrator")) as running:
        running.ensure_started()
        with running.simulated_nodes(1):
            running.kubectl("create", "-f", "-", given="\n".join(map(json.dumps, OBJECTS)))
            yield running


@pytest.fixture(scope="module")
def cli(server: Orchestrator) -> InnerCli:
    return logged_in(server, "cluster-admin")


def check(cli: InnerCli, target: str, root_cause: str) -> None:
    def is_named() -> bool:
        done = cli("why", *target.split(), "-o", "json")
        diagnosis = json.loads(done.stdout)
        roots = ("{kind} {name} {message}".format(**root) for root in diagnosis["causes"][-1:])
        is_found = any(root_cause in root for root in roots)
        return is_found and done.returncode == 7 and bool(diagnosis["next_step"])

    wait_until(is_named, f"the root cause {root_cause}")


@pytest.mark.parametrize(("target", "root_cause"), ROOT_CAUSES.items())
def test_the_root_cause_is_named(cli: InnerCli, target: str, root_cause: str) -> None:
    check(cli, target, root_cause)


@pytest.mark.parametrize("target", ["deploy/fine", "svc/fine", "deploy/idle", "svc/idle"])
def test_healthy_and_idle_objects_have_no_problem(cli: InnerCli, target: str) -> None:
    # Pods are unschedulable until the new node has lost its taint.
    wait_until(lambda: "has no known problem" in cli("why", target).stdout, f"{target} is healthy")
    assert cli("why", target).returncode == 0


def test_a_starting_object_shows_what_it_waits_for(server: Orchestrator, cli: InnerCli) -> None:
    """It had "no known problem" for a minute, although it was visibly not ready."""
    pod = item("v1", "Pod", "starting", spec=template("", schedulerName="slow")["spec"])
    server.kubectl("create", "-f", "-", given=json.dumps(pod))
    wait_until(lambda: cli("why", "pod/starting").returncode == 0, "the pod is in the cache")
    assert cli("why", "pod/starting").stdout.splitlines() == [
        "Pod starting is ignored by the scheduler slow",
        "This is not a problem yet: objects have a minute or more to become ready",
    ]


def test_a_terminating_object_shows_what_it_waits_for(server: Orchestrator, cli: InnerCli) -> None:
    held = item("v1", "ConfigMap", "leaving")
    held["metadata"]["finalizers"] = ["example.org/hold"]
    server.kubectl("create", "-f", "-", given=json.dumps(held))
    server.kubectl("delete", "cm/leaving", "--wait=false")
    wait_until(lambda: "example.org/hold" in cli("why", "cm/leaving").stdout, "it is terminating")
    assert "ConfigMap leaving is terminating: it has the" in cli("why", "cm/leaving").stdout
    server.kubectl("patch", "cm/leaving", "--type=merge", '-p={"metadata":{"finalizers":null}}')


def test_kinds_and_names_are_completed(cli: InnerCli) -> None:
    def candidates(*words: str) -> list[str]:
        return cli("__complete", "words", "why", *words).stdout.split()

    assert candidates("deploym") == ["deployments"]
    assert candidates("deploy/cr") == ["deploy/crash"]
    assert candidates("-n", "limited", "svc", "") == ["quota"]


def test_the_chain_stops_at_what_the_user_may_not_read(server: Orchestrator, cli: InnerCli) -> None:
    check(cli, "svc/classless", "has no StorageClass")
    server.kubectl("create", "role", "reader", "--verb=get,list", "--resource=services,pods")
    server.kubectl("create", "rolebinding", "reader", "--role=reader", "--user=ann")
    path = "/decube/v1/why/api/v1/namespaces/default/services/classless"

    diagnosis = json.loads(server.kubectl("get", "--raw", path, "--as=ann"))
    assert [cause["kind"] for cause in diagnosis["causes"]] == ["Service", "Pod"]
    assert "may not get persistentvolumeclaims" in diagnosis["stopped"]
    assert "Forbidden" in server.kubectl("get", "--raw", path, "--as=bob", is_ok=False)


def test_a_taint_and_a_cordon_are_named(server: Orchestrator, cli: InnerCli) -> None:
    server.kubectl("taint", "nodes", "--all", "team=a:NoSchedule")
    server.kubectl("run", "tainted", "--image=any")
    check(cli, "pod/tainted", "untolerated taint")
    server.kubectl("cordon", "simulated-0")
    server.kubectl("run", "cordoned", "--image=any")
    check(cli, "pod/cordoned", "were unschedulable")
    # The other tests can run after this one.
    server.kubectl("uncordon", "simulated-0")
    server.kubectl("taint", "nodes", "--all", "team-")
