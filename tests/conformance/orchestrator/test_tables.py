"""Tables have the cells of a real kube-apiserver for objects that the examples do not cover."""

from __future__ import annotations

from itertools import count
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.api_servers import OwnApi, RealApiServer, Request
from tests.support.orchestrator.comparison import ApiComparison
from tests.support.orchestrator.scenarios import MERGE
from tests.support.store.backends import embedded

if TYPE_CHECKING:
    from decube.kube.metadata import Object

CORE = "/api/v1/namespaces/default"
TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"
RUNNING: Object = {"running": {}}
COMPLETED: Object = {"terminated": {"exitCode": 0}}
CRASHING: Object = {"waiting": {"reason": "CrashLoopBackOff"}}
_NUMBERS = count()


async def check(real: RealApiServer, collection: str, obj: Object) -> None:
    """Create an object with its status in both servers, and compare its row."""
    name = f"printed-{next(_NUMBERS)}"
    path, metadata = f"{collection}/{name}", {**obj.get("metadata", {}), "name": name}
    writes = [Request("POST", collection, {**obj, "metadata": metadata})]
    if "status" in obj:
        writes.append(Request("PATCH", f"{path}/status", {"status": obj["status"]}, MERGE))
    async with embedded() as store:
        own = OwnApi(store)
        await own.start()
        comparison = ApiComparison(real, own)
        for write in writes:
            assert {response.status for response in await comparison.send(write)} <= {200, 201}
        comparison.mask = lambda table: table["rows"][0]["cells"]
        await comparison.compare("table", Request("GET", path, accept=TABLE))
        await comparison.send(Request("DELETE", path))
    assert not comparison.differences


@pytest.mark.parametrize("value", ["true", "false"])
async def test_the_default_storage_class_is_marked(real: RealApiServer, value: str) -> None:
    """No class had `(default)` after its name."""
    metadata = {"annotations": {"storageclass.kubernetes.io/is-default-class": value}}
    storage_class = {"metadata": metadata, "provisioner": "disks"}
    await check(real, "/apis/storage.k8s.io/v1/storageclasses", storage_class)


async def test_a_claim_shows_the_class_of_its_annotation(real: RealApiServer) -> None:
    """The column was empty, although the annotation selects the class."""
    metadata = {"annotations": {"volume.beta.kubernetes.io/storage-class": "old"}}
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1"}}}
    await check(real, f"{CORE}/persistentvolumeclaims", {"metadata": metadata, "spec": spec})


async def test_ipv6_endpoints_have_brackets(real: RealApiServer) -> None:
    """The port looked like a part of the address."""
    subset = {"addresses": [{"ip": "fd00::1"}], "ports": [{"port": 80}]}
    await check(real, f"{CORE}/endpoints", {"subsets": [subset]})


@pytest.mark.parametrize(
    ("initialized", "states"),
    [
        ("True", (COMPLETED, CRASHING, RUNNING)),
        ("True", (COMPLETED, RUNNING, CRASHING)),
        ("False", (COMPLETED, CRASHING, {"waiting": {"reason": "PodInitializing"}})),
    ],
)
async def test_a_pod_shows_its_failing_sidecar(
    real: RealApiServer, initialized: str, states: tuple[Object, ...]
) -> None:
    """It was `Running`, with the restarts of init containers instead of those of the others."""
    containers = [{"name": name, "image": "any"} for name in ("init", "sidecar", "main")]
    statuses = [
        {**container, "state": state, "restartCount": 10**index}
        | {"started": state is RUNNING, "ready": state is RUNNING}
        for index, (container, state) in enumerate(zip(containers, states, strict=True))
    ]
    containers[1]["restartPolicy"] = "Always"
    status = {
        "phase": "Running",
        "conditions": [{"type": "Initialized", "status": initialized}],
        "initContainerStatuses": statuses[:2],
        "containerStatuses": statuses[2:],
    }
    spec = {"initContainers": containers[:2], "containers": containers[2:]}
    await check(real, f"{CORE}/pods", {"spec": spec, "status": status})
