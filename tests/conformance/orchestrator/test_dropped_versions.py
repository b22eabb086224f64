"""An object in a version that its CRD has dropped is rejected like by a real kube-apiserver."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.orchestrator.api_servers import Request
from tests.support.orchestrator.versioned_resources import (
    DATABASES,
    DEFINITION,
    DEFINITIONS,
    MERGE,
    api_with_controllers,
    database,
    definition,
    requests_that_drop_v1,
)
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from tests.support.orchestrator.api_servers import RealApiServer

OLD = f"{DATABASES}/old"
REQUESTS = (
    Request("POST", DATABASES, database("new", "v2")),
    Request("POST", DATABASES, database("old", "v2")),
    Request("GET", f"{DATABASES}/new"),
    Request("GET", OLD),
    Request("GET", f"{OLD}/status"),
    Request("GET", OLD, accept="application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io"),
    # Other lists get 500 or 429 there, depending on the state of its watch cache.
    Request("GET", f"{DATABASES}?limit=5"),
    Request("PATCH", OLD, {"spec": {"replicas": 2}}, MERGE),
    Request("PATCH", f"{OLD}/status", {"status": {"phase": "Ready"}}, MERGE),
    Request(
        "PATCH", f"{OLD}?fieldManager=a", database("old", "v2"), "application/apply-patch+yaml"
    ),
    Request("PUT", OLD, database("old", "v2", resourceVersion="1")),
    Request("DELETE", OLD),
    Request("DELETE", DATABASES),
    Request("GET", f"{DATABASES}/new"),
)


async def test_objects_of_a_dropped_version_are_rejected(real: RealApiServer) -> None:
    """They were served unconverted, and a patch of the status stored `spec: {}`."""
    v1_databases = DATABASES.replace("v2", "v1")
    assert real.send(Request("POST", DEFINITIONS, definition("v1"))).status == 201
    wait_until(lambda: real.exchange(Request("GET", v1_databases)).status == 200, "served")
    assert real.send(Request("POST", v1_databases, database("old", "v1"))).status == 201
    assert [real.send(request).status for request in requests_that_drop_v1()] == [200] * 3
    wait_until(lambda: real.exchange(Request("GET", OLD)).status == 500, "dropped")
    async with api_with_controllers() as own:
        await own.create_in_v1("old")
        await own.drop_v1()
        for request in REQUESTS:
            expected, found = real.send(request), await own.send(request)
            assert found.status == expected.status, request
            if found.status == 500:
                assert found.item["message"].startswith(expected.item["message"]), request
    # The real server would try to list them for as long as it runs.
    versions = definition("v2", "v1")["spec"]["versions"]
    real.send(Request("PATCH", DEFINITION, {"spec": {"versions": versions}}, MERGE))
    assert real.send(Request("DELETE", DEFINITION)).status == 200
