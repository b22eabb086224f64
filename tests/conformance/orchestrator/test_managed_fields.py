"""The API records managers of fields, and applies configurations, like a real kube-apiserver."""

from __future__ import annotations

import copy
import json
from difflib import unified_diff
from random import Random  # noqa: TID251 - repeatable
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.api_servers import JsonResponse, OwnApi, RealApiServer, Request
from tests.support.store.backends import embedded

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

MAPS, DEPLOYMENTS = (
    "/api/v1/namespaces/default/configmaps",
    "/apis/apps/v1/namespaces/default/deployments",
)
PODS, SERVICES = "/api/v1/namespaces/default/pods", "/api/v1/namespaces/default/services"
MERGE, STRATEGIC = "application/merge-patch+json", "application/strategic-merge-patch+json"
OPERATIONS, APPLY = "application/json-patch+json", "application/apply-patch+yaml"
SERVERS_OWN = ("uid", "resourceVersion", "creationTimestamp", "managedFields", "generation")


class Pair:
    """Sends requests to both servers and compares what matters here."""

    def __init__(self, real: RealApiServer, own: OwnApi) -> None:
        self._real = real
        self._own = own

    async def check(self, *requests: Request) -> JsonResponse:
        """Send requests in this order, and return the last response of the real server."""
        for request in requests:
            responses = self._real.send(request), await self._own.send(request)
            real, own = (
                json.dumps(compared(response), indent=1, sort_keys=True).splitlines()
                for response in responses
            )
            if found := "\n".join(unified_diff(real, own, "real", "own", n=8, lineterm="")):
                pytest.fail(f"{request}\n{found}", pytrace=False)
        return responses[0]

    def complete(self, path: str, item: dict[str, Any]) -> dict[str, Any]:
        """Return an object with all defaults of the real server."""
        status, found = self._real.send(Request("POST", f"{path}?dryRun=All", item))
        assert status == 201, found
        found.pop("status", None)
        for name in SERVERS_OWN:
            found["metadata"].pop(name, None)
        return found


@pytest.fixture
async def pair(real: RealApiServer) -> AsyncIterator[Pair]:
    async with embedded() as store:
        own = OwnApi(store)
        await own.start()
        yield Pair(real, own)


def compared(response: JsonResponse) -> dict[str, Any]:
    """Return the managers of an object, or a rejection."""
    if response.status >= 400:
        item = copy.deepcopy(response.item)
        # Go's maps have no order.
        item.get("details", {}).get("causes", []).sort(key=str)
        # A real server gives no reason for some internal errors.
        if response.status == 500:
            item.pop("reason", None)
        return item
    listed = response.item["metadata"].get("managedFields", [])
    entries = [
        # A real server gives some changes of a scale no time.
        {**entry, "time": "time" in entry or entry.get("subresource") == "scale"}
        for entry in listed
    ]
    template = response.item.get("spec", {}).get("template", {}).get("spec", {})
    return {
        "containers": [
            {name: entry.get(name) for name in ("name", "image", "env", "args")}
            for entry in template.get("containers", ())
        ],
        "finalizers": response.item["metadata"].get("finalizers"),
        "status": response.status,
        "managers": sorted(entries, key=lambda entry: json.dumps(entry, sort_keys=True)),
        "data": response.item.get("data"),
        "labels": response.item["metadata"].get("labels"),
        "annotations": response.item["metadata"].get("annotations"),
    }


def config_map(name: str, data: dict[str, str] | None = None, **metadata: object) -> dict[str, Any]:
    item = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, **metadata}}
    return item if data is None else {**item, "data": data}


def apply(path: str, item: dict[str, Any], manager: str, *, force: bool = False) -> Request:
    name = item["metadata"]["name"]
    query = f"fieldManager={manager}{'&force=true' * force}"
    return Request("PATCH", f"{path}/{name}?{query}", item, APPLY)


def patch(path: str, changes: object, media: str = MERGE, manager: str = "patcher") -> Request:
    return Request("PATCH", f"{path}?fieldManager={manager}", changes, media)


async def test_managers_of_a_config_map(pair: Pair) -> None:
    first = config_map("a", {"x": "1", "y": "1"}, labels={"l": "1"}, finalizers=["example.com/a"])
    owner = {"apiVersion": "v1", "kind": "Node", "name": "n", "uid": "u"}
    await pair.check(
        Request("POST", MAPS, first, user_agent="Some-Client/v1 (linux)"),
        patch(f"{MAPS}/a", {"data": {"x": "2", "z": "1"}}),
        patch(f"{MAPS}/a", {"data": {"y": None}, "metadata": {"annotations": {"b": "1"}}}),
        patch(f"{MAPS}/a", {"metadata": {"ownerReferences": [owner]}}, STRATEGIC, "other"),
        patch(f"{MAPS}/a", [{"op": "remove", "path": "/metadata/labels"}], OPERATIONS),
        patch(f"{MAPS}/a", {"data": {"x": "2"}}, manager="none"),
        Request("PUT", f"{MAPS}/a", config_map("a", {"x": "3"}), user_agent=""),
        patch(f"{MAPS}/a", {"data": None}),
        patch(f"{MAPS}/a", {"metadata": {"managedFields": [{}]}}),
        patch(f"{MAPS}/a", {"data": {"x": "2"}}),
        apply(MAPS, config_map("a", {"n": "2"}), "first"),
        patch(f"{MAPS}/a", {"metadata": {"managedFields": []}}),
        apply(MAPS, config_map("a", {"n": "3"}), "first", force=True),
        Request("PUT", f"{MAPS}/a", config_map("a", {"n": "4"}, managedFields=[])),
    )


async def test_managers_are_dropped_from_an_object_that_is_too_large_with_them(pair: Pair) -> None:
    """A ConfigMap within its own limit was rejected, because they repeat its keys."""
    data = {f"{number:0>250}": "" for number in range(3500)}
    await pair.check(
        Request("POST", MAPS, config_map("large", data)),
        Request("POST", MAPS, config_map("growing", {"x": "1"})),
        patch(f"{MAPS}/growing", {"data": data}),
    )


async def test_a_create_with_the_managers_of_a_backup(pair: Pair) -> None:
    """They were discarded. They lose only the fields that the create sets."""
    entry = {"manager": "a", "operation": "Apply", "apiVersion": "v1", "fieldsType": "FieldsV1"}
    present = {**entry, "fieldsV1": {"f:data": {"f:x": {}}}}
    absent = {**entry, "fieldsV1": {"f:data": {"f:x": {}, "f:y": {}}}}
    own = {**absent, "manager": "tests", "operation": "Update"}
    for sent in (present, absent, own, entry, {}, {**absent, "operation": "Odd"}):
        item = config_map("restored", {"x": "1"}, managedFields=[sent])
        await pair.check(Request("POST", f"{MAPS}?dryRun=All", item))
    status = {**entry, "subresource": "status", "fieldsV1": {"f:status": {"f:phase": {}}}}
    pod = pair.complete(PODS, {"metadata": {"name": "restored"}, "spec": POD_SPEC})
    pod["metadata"]["managedFields"] = [status]
    await pair.check(Request("POST", f"{PODS}?dryRun=All", {**pod, "status": {"phase": "Running"}}))


async def test_the_oldest_updates_are_merged(pair: Pair) -> None:
    await pair.check(
        Request("POST", f"{MAPS}?fieldManager=m00", config_map("many", {"a": "1"})),
        *(
            patch(f"{MAPS}/many", {"data": {f"k{n}": "1"}}, manager=f"m{n:02}")
            for n in range(1, 14)
        ),
    )


async def test_applies_by_two_managers(pair: Pair) -> None:
    both = config_map("s", {"a": "1", "b": "1"}, labels={"l": "1"})
    await pair.check(
        apply(MAPS, both, "first"),
        apply(MAPS, both, "first"),
        apply(MAPS, config_map("s", {"a": "1"}), "second"),
        apply(MAPS, config_map("s", {"a": "2", "b": "2", "c": "1"}), "second"),
        apply(MAPS, config_map("s", {"a": "2", "c": "1"}), "second"),
        apply(MAPS, config_map("s", {"a": "2", "c": "1"}), "second", force=True),
        apply(MAPS, config_map("s", {"b": "1"}), "first"),
        patch(f"{MAPS}/s", {"data": {"b": "3"}}),
        apply(MAPS, config_map("s", {"b": "1"}), "first"),
        apply(MAPS, config_map("s"), "first"),
        apply(MAPS, config_map("s"), "second"),
    )


async def test_malformed_applies(pair: Pair) -> None:
    await pair.check(
        Request("PATCH", f"{MAPS}/m", config_map("m"), APPLY),
        apply(MAPS, {**config_map("m"), "foo": 1}, "a"),
        apply(MAPS, config_map("m", managedFields=[]), "a"),
        apply(MAPS, {**config_map("m"), "kind": "Secret"}, "a"),
        apply(MAPS, config_map("m", uid="x"), "a"),
        Request("PATCH", f"{MAPS}/m?force=true", {}, MERGE),
    )


async def test_kubectl_upgrades_what_it_applied_on_the_client(pair: Pair) -> None:
    last = '{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"u"},"data":{"a":"1","b":"1"}}'
    annotations = {"kubectl.kubernetes.io/last-applied-configuration": last}
    made = config_map("u", {"a": "1", "b": "1"}, annotations=annotations)
    await pair.check(
        Request("POST", f"{MAPS}?fieldManager=kubectl-client-side-apply", made),
        patch(f"{MAPS}/u", {"data": {"b": "2"}}, manager="other"),
        apply(MAPS, config_map("u", {"a": "3"}), "somebody"),
        apply(MAPS, config_map("u", {"a": "3", "b": "3"}), "kubectl"),
        apply(MAPS, config_map("u", {"a": "3", "c": "<"}), "kubectl"),
        apply(MAPS, config_map("u", {"a": "4", "c": "<"}), "kubectl"),
    )


CONTAINER = {
    "name": "c",
    "image": "i",
    "ports": [{"containerPort": 443}, {"containerPort": 80, "protocol": "UDP"}],
    "env": [
        {"name": "A", "value": "1"},
        {"name": "B", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
    ],
    "resources": {"limits": {"cpu": "100m"}},
    "volumeMounts": [{"name": "v", "mountPath": "/<v>"}],
    "livenessProbe": {"httpGet": {"port": 80}},
    "command": ["a", "b"],
}
POD_SPEC = {
    "containers": [CONTAINER],
    "volumes": [{"name": "v", "emptyDir": {}}, {"name": "w", "configMap": {"name": "m"}}],
    "nodeSelector": {"a": "b"},
    "tolerations": [{"key": "a"}],
}


async def test_managers_of_a_pod_and_its_status(pair: Pair) -> None:
    item = {"apiVersion": "v1", "kind": "Pod", "metadata": {"generateName": "p", "name": "p"}}
    pod = pair.complete(PODS, {**item, "spec": POD_SPEC})
    conditions = [{"type": "Ready", "status": "True"}]
    others = [{"type": "X", "status": "True"}]
    status = {
        "phase": "Running",
        "conditions": conditions,
        "podIP": "10.0.0.1",
        "podIPs": [{"ip": "10.0.0.1"}],
    }
    applied = {**item, "metadata": {"name": "p"}, "status": {"message": "m"}}
    await pair.check(
        Request("POST", PODS, pod),
        patch(f"{PODS}/p/status", {"status": status}, STRATEGIC, "kubelet"),
        patch(
            f"{PODS}/p/status",
            {"status": {"conditions": others}},
            STRATEGIC,
        ),
        patch(f"{PODS}/p", {"spec": {"containers": [{"name": "c", "image": "j"}]}}, STRATEGIC),
        Request("PATCH", f"{PODS}/p/status?fieldManager=a", applied, APPLY),
        Request(
            "PATCH",
            f"{PODS}/p/status?fieldManager=b",
            {**applied, "status": {"message": "n"}},
            APPLY,
        ),
    )


async def test_managers_of_a_deployment(pair: Pair) -> None:
    labels = {"a": "b"}
    item = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "d"}}
    template = {"metadata": {"labels": labels}, "spec": {**POD_SPEC, "nodeSelector": None}}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    whole = pair.complete(DEPLOYMENTS, {**item, "spec": spec})

    def containers(*names: str, **fields: object) -> dict[str, Any]:
        listed = [{"name": name, "image": "i", **fields} for name in names]
        return {**item, "spec": {"template": {"spec": {"containers": listed}}}}

    await pair.check(
        Request("POST", DEPLOYMENTS, whole),
        apply(DEPLOYMENTS, containers("x", "c", "y"), "first"),
        apply(DEPLOYMENTS, containers("y", "x"), "second"),
        apply(DEPLOYMENTS, containers("c"), "first"),
        apply(DEPLOYMENTS, containers("c", ports=[{"containerPort": 443}]), "first"),
        apply(DEPLOYMENTS, containers("c", ports=[{"containerPort": 443, "name": "p"}]), "third"),
        apply(DEPLOYMENTS, containers("c", command=["c"]), "third"),
        apply(DEPLOYMENTS, containers("c", "c"), "third"),
        apply(DEPLOYMENTS, {**item, "spec": {"replicas": 3}}, "third"),
        apply(DEPLOYMENTS, {**item, "spec": {"replicas": 3}}, "third", force=True),
        apply(DEPLOYMENTS, item, "second"),
    )


async def test_managers_of_a_scale(pair: Pair) -> None:
    labels, name = {"a": "b"}, f"{DEPLOYMENTS}/scaled"
    item = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "scaled"}}
    containers = [{"name": "c", "image": "i"}]
    template = {"metadata": {"labels": labels}, "spec": {"containers": containers}}
    spec = {"selector": {"matchLabels": labels}, "template": template, "replicas": 1}
    scale = {"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": {"name": "scaled"}}
    replicas = {"spec": {"replicas": 3}}
    await pair.check(
        Request("POST", DEPLOYMENTS, pair.complete(DEPLOYMENTS, {**item, "spec": spec})),
        patch(f"{name}/scale", {"spec": {"replicas": 2}}),
        Request("GET", name),
        apply(DEPLOYMENTS, {**item, **replicas}, "first"),
        apply(DEPLOYMENTS, {**item, **replicas}, "first", force=True),
        Request("PUT", f"{name}/scale", {**scale, "spec": {"replicas": 4}}),
        Request("GET", name),
        Request("PATCH", f"{name}/scale?fieldManager=second", {**scale, **replicas}, APPLY),
        Request("PATCH", f"{name}/scale?fieldManager=second&force=1", {**scale, **replicas}, APPLY),
        Request("GET", name),
        Request("PATCH", f"{name}/scale?fieldManager=second&force=1", scale, APPLY),
        Request("GET", name),
    )


@pytest.mark.parametrize("seed", range(3))
async def test_random_changes_by_three_managers(pair: Pair, seed: int) -> None:
    random, name = Random(seed), f"random-{seed}"  # noqa: S311 - not for secrets
    labels = {"a": "b"}
    item = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}}

    def some(names: str) -> list[str]:
        return random.sample(names, random.randint(0, len(names)))

    def container(one: str) -> dict[str, Any]:
        env = [{"name": key, "value": random.choice("12")} for key in some("XYZ")]
        fields = {"env": env, "args": some("pq"), "image": random.choice("ij")}
        return {"name": one, **{key: fields[key] for key in random.sample(sorted(fields), 2)}}

    def change() -> dict[str, Any]:
        template = {"spec": {"containers": [container(name) for name in some("abc")]}}
        metadata = {
            "name": name,
            "labels": dict.fromkeys(some("lmn"), random.choice("12")),
            "finalizers": [f"example.com/{name}" for name in some("fgh")],
        }
        return {**item, "metadata": metadata, "spec": {"template": template}}

    def request() -> Request:
        manager = random.choice(("first", "second", "third"))
        if random.random() < 0.2:
            media = random.choice((MERGE, STRATEGIC))
            return patch(f"{DEPLOYMENTS}/{name}", change(), media, manager)
        return apply(DEPLOYMENTS, change(), manager, force=random.random() < 0.6)

    template = {
        "metadata": {"labels": labels},
        "spec": {"containers": [{"name": "z", "image": "i"}]},
    }
    spec = {"selector": {"matchLabels": labels}, "template": template}
    await pair.check(
        Request("POST", DEPLOYMENTS, pair.complete(DEPLOYMENTS, {**item, "spec": spec})),
        *(request() for _ in range(60)),
    )


SELECTED = {"selector": {"matchLabels": {"a": "b"}}}
TEMPLATE = {
    "metadata": {"labels": {"a": "b"}},
    "spec": {"containers": [CONTAINER], "volumes": POD_SPEC["volumes"]},
}
ONCE = {"template": {**TEMPLATE, "spec": {**TEMPLATE["spec"], "restartPolicy": "Never"}}}
TARGET = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"}
BACKEND = {"service": {"name": "s", "port": {"number": 80}}}
PATHS = [{"path": "/", "pathType": "Prefix", "backend": BACKEND}]
RULE = {"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}
OTHERS: dict[str, dict[str, Any]] = {
    "/api/v1/namespaces/default/services": {
        "spec": {
            "ports": [{"port": 80, "name": "h"}, {"port": 53, "protocol": "UDP", "name": "d"}],
            "clusterIP": "None",
        }
    },
    "/api/v1/nodes": {
        "spec": {"taints": [{"key": "a", "effect": "NoSchedule"}], "podCIDR": "10.0.0.0/24"}
    },
    "/api/v1/namespaces/default/secrets": {"stringData": {"a": "b"}, "data": {"c": "ZA=="}},
    "/apis/apps/v1/namespaces/default/daemonsets": {"spec": {**SELECTED, "template": TEMPLATE}},
    "/apis/batch/v1/namespaces/default/cronjobs": {
        "spec": {"schedule": "* * * * *", "jobTemplate": {"spec": ONCE}}
    },
    "/apis/networking.k8s.io/v1/namespaces/default/ingresses": {
        "spec": {"rules": [{"host": "a.b", "http": {"paths": PATHS}}]}
    },
    "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies": {
        "spec": {"podSelector": {}, "ingress": [{"ports": [{"port": 80}]}]}
    },
    "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers": {
        "spec": {"scaleTargetRef": TARGET, "maxReplicas": 3}
    },
    "/apis/policy/v1/namespaces/default/poddisruptionbudgets": {
        "spec": {**SELECTED, "minAvailable": 1}
    },
    "/apis/rbac.authorization.k8s.io/v1/clusterroles": {"rules": [RULE]},
    "/apis/storage.k8s.io/v1/storageclasses": {"provisioner": "a.b", "parameters": {"a": "b"}},
    "/apis/coordination.k8s.io/v1/namespaces/default/leases": {"spec": {"holderIdentity": "a"}},
}


@pytest.mark.parametrize("path", OTHERS)
async def test_managers_of_other_kinds(pair: Pair, path: str) -> None:
    whole = pair.complete(path, {"metadata": {"name": "o"}, **OTHERS[path]})
    await pair.check(
        Request("POST", path, whole),
        patch(f"{path}/o", {"metadata": {"labels": {"x": "y"}}}),
        apply(path, {**whole, "metadata": {"name": "o"}}, "first"),
    )
