"""Updates compare quantities by value, and store their text, as in a real kube-apiserver."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.api_servers import OwnApi, RealApiServer, Request
from tests.support.store.backends import embedded

if TYPE_CHECKING:
    from tests.support.orchestrator.api_servers import JsonResponse

SIZE = "<size>"
RESOURCES = {"limits": {"memory": SIZE}, "requests": {"memory": SIZE}}
POD = {
    "containers": [{"name": "a", "image": "a", "resources": RESOURCES}],
    "initContainers": [{"name": "b", "image": "a", "resources": RESOURCES}],
    "volumes": [{"name": "a", "emptyDir": {"sizeLimit": SIZE}}],
}
TEMPLATE = {"metadata": {"labels": {"a": "a"}}, "spec": POD}
WORKLOAD = {"selector": {"matchLabels": {"a": "a"}}, "template": TEMPLATE}
JOB = {"template": {"spec": {**POD, "restartPolicy": "Never"}}}
CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": SIZE}}}
TEXT = {"containers": [{"name": "a", "image": "a", "env": [{"name": "A", "value": SIZE}]}]}
OBJECTS = {
    "api/v1 pods Pod": {"spec": POD},
    "api/v1 podtemplates PodTemplate": {"template": TEMPLATE},
    "api/v1 replicationcontrollers ReplicationController": {"spec": {"template": TEMPLATE}},
    "api/v1 persistentvolumeclaims PersistentVolumeClaim": {"spec": CLAIM},
    "apis/apps/v1 daemonsets DaemonSet": {"spec": WORKLOAD},
    "apis/apps/v1 deployments Deployment": {"spec": WORKLOAD},
    "apis/apps/v1 replicasets ReplicaSet": {"spec": WORKLOAD},
    "apis/apps/v1 statefulsets StatefulSet": {
        "spec": {**WORKLOAD, "volumeClaimTemplates": [{"metadata": {"name": "b"}, "spec": CLAIM}]}
    },
    "apis/batch/v1 jobs Job": {"spec": JOB},
    "apis/batch/v1 cronjobs CronJob": {
        "spec": {"schedule": "@daily", "jobTemplate": {"spec": JOB}}
    },
    "api/v1 podtemplates PodTemplate with-text": {"template": {"spec": TEXT}},
}


def outcome(response: JsonResponse, size: str) -> tuple[object, ...]:
    if response.status >= 400:
        return (response.status,)
    metadata = response.item["metadata"]
    count = json.dumps({**response.item, "metadata": {}}).count(f'"{size}"')
    return response.status, metadata.get("generation"), metadata.get("annotations"), count


@pytest.mark.parametrize("case", OBJECTS)
async def test_another_notation_is_no_change(real: RealApiServer, case: str) -> None:
    """It raised the generation, or was rejected in an immutable field."""
    prefix, resource, kind, *_ = case.split()
    name = f"notation-{list(OBJECTS).index(case)}"
    path = f"/{prefix}/namespaces/default/{resource}/{name}?fieldManager=a"
    head = {"apiVersion": prefix.partition("/")[2], "kind": kind, "metadata": {"name": name}}
    async with embedded() as store:
        own = OwnApi(store)
        await own.start()
        for size, codes in (
            ("1Gi", {201}),
            ("1073741824", {200}),
            ("1G", {200, 422}),
            ("1e9", {200, 422}),
        ):
            body = json.dumps(head | OBJECTS[case]).replace(SIZE, size).encode()
            request = Request("PATCH", path, body, "application/apply-patch+yaml")
            expected, found = real.send(request), await own.send(request)
            assert expected.status in codes, expected.item
            assert outcome(found, size) == outcome(expected, size), size
