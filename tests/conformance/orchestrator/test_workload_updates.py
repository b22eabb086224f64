"""Updates of workloads are accepted and rejected as by a real kube-apiserver."""

from __future__ import annotations

from tests.support.orchestrator.api_servers import OwnApi, RealApiServer, Request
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
