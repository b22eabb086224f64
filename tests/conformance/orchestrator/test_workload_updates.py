"""Updates of workloads are accepted and rejected as by a real kube-apiserver."""

from __future__ import annotations

from tests.support.orchestrator.api_servers import OwnApi, RealApiServer, Request
from tests.support.orchestrator.scenarios import MERGE
from tests.support.store.backends import embedded

POD_SPEC = {"containers": [{"name": "main", "image": "nginx"}]}


async def assert_codes(real: RealApiServer, *exchanges: tuple[Request, int]) -> None:
    async with embedded() as store:
        own = OwnApi(store)
        await own.start()
        for request, code in exchanges:
            assert (real.send(request).status, (await own.send(request)).status) == (code, code)


async def test_the_scale_of_a_deleted_object_does_not_scale_its_successor(
    real: RealApiServer,
) -> None:
    """The `uid` of a Scale was ignored."""
    path, metadata = "/api/v1/namespaces/default/replicationcontrollers", {"name": "scaled"}
    template = {"metadata": {"labels": {"app": "web"}}, "spec": POD_SPEC}
    scale = {"metadata": {**metadata, "uid": "earlier"}, "spec": {"replicas": 0}}
    await assert_codes(
        real,
        (Request("POST", path, {"metadata": metadata, "spec": {"template": template}}), 201),
        (Request("PUT", f"{path}/scaled/scale", scale), 409),
        (Request("PUT", f"{path}/scaled/scale", {**scale, "metadata": metadata}), 200),
    )


async def test_a_suspended_job_can_change_only_its_node_affinity(real: RealApiServer) -> None:
    """Its pod affinity could be changed too."""
    path = "/apis/batch/v1/namespaces/default/jobs"
    spec = {"suspend": True, "template": {"spec": {**POD_SPEC, "restartPolicy": "Never"}}}
    required = "requiredDuringSchedulingIgnoredDuringExecution"
    term = {"matchExpressions": [{"key": "zone", "operator": "Exists"}]}

    def change(affinity: object) -> Request:
        patch = {"spec": {"template": {"spec": {"affinity": affinity}}}}
        return Request("PATCH", f"{path}/suspended", patch, MERGE)

    await assert_codes(
        real,
        (Request("POST", path, {"metadata": {"name": "suspended"}, "spec": spec}), 201),
        (change({"podAffinity": {required: [{"topologyKey": "zone"}]}}), 422),
        (change({"nodeAffinity": {required: {"nodeSelectorTerms": [term]}}}), 200),
        (change(None), 200),
    )
