"""Requests generated from the OpenAPI document get only responses that it describes."""

from __future__ import annotations

import asyncio
import json
import threading
from typing import TYPE_CHECKING
from urllib.parse import parse_qs, urlsplit

import pytest
import requests
import schemathesis
from hypothesis import HealthCheck, settings
from schemathesis.generation.hypothesis.builder import (
    HypothesisTestConfig,
    HypothesisTestMode,
    create_test,
)
from schemathesis.specs.openapi.checks import negative_data_rejection, positive_data_acceptance
from tests.support.api import WAIT_S_MAX, rest_api
from tests.support.effort import EFFORT, tries
from tools.permission_tables import parts

from decube.serving.rest.openapi.document import openapi_json
from decube.serving.rest.routing import RestStreams
from decube.serving.rest.streams import Drain

if TYPE_CHECKING:
    from collections.abc import Iterator

    from schemathesis import APIOperation, Case

EXAMPLES_PER_OPERATION = tries(quick=5, slow=1200)
# The boundary values of all fields are most of the cases, so they are for `make test-slow`.
MODES = [mode for mode in HypothesisTestMode if EFFORT > 1 or mode != HypothesisTestMode.COVERAGE]
FUZZED_PARTS = {
    "NodePart",
    "PodsPart",
    "LeasesPart",
    "KeysPart",
    "SnapshotsPart",
    "ReplicationPart",
    "AccessPart",
}
KNOWN_POD = "known"
KNOWN_LEASE_NAME = "known"
known_lease: list[str] = []
known_snapshot: list[str] = []


@pytest.fixture(scope="module")
def base_url() -> Iterator[str]:
    """Serve on another thread, because schemathesis' client blocks."""
    started, stop = threading.Event(), threading.Event()
    found: list[str] = []

    async def serve() -> None:
        async with rest_api() as api:
            await api.client.post("/api/v1/pods", json={"name": KNOWN_POD})
            lease = {"holder": "known", "name": KNOWN_LEASE_NAME, "ttl_seconds": 600}
            created = await api.client.post("/api/v1/leases", json=lease)
            known_lease.append(created.json()["lease"]["id"])
            created = await api.client.post("/api/v1/snapshots", json={"name": "known"})
            known_snapshot.append(created.json()["snapshot"]["id"])
            found.append(f"http://{api.address}")
            started.set()
            await asyncio.to_thread(stop.wait)

    thread = threading.Thread(target=asyncio.run, args=(serve(),), name="served")
    thread.start()
    assert started.wait(WAIT_S_MAX)
    yield found[0]
    stop.set()
    thread.join(WAIT_S_MAX)


def _document() -> bytes:
    streams = RestStreams(drain=Drain(), bookmark_interval_s=1.0)
    routes = [part.rest_routes(streams) for part in parts() if type(part).__name__ in FUZZED_PARTS]
    return openapi_json("0.1.0", list(filter(None, routes)))


SCHEMA = schemathesis.openapi.from_dict(json.loads(_document()))
OPERATIONS = [result.ok() for result in SCHEMA.get_all_operations()]


@pytest.mark.effort
@pytest.mark.parametrize("operation", OPERATIONS, ids=lambda operation: operation.label)
def test_every_response_is_described(operation: APIOperation, base_url: str) -> None:
    """`SCHEMA.parametrize` would generate all cases during the collection, in each worker."""

    @settings(
        max_examples=EXAMPLES_PER_OPERATION,
        deadline=None,
        derandomize=True,
        suppress_health_check=list(HealthCheck),
    )
    def check(case: Case) -> None:
        _call_and_validate(case, base_url)

    config = HypothesisTestConfig(project=SCHEMA.config, modes=MODES)
    create_test(operation=operation, test_func=check, config=config)()


def _call_and_validate(case: Case, base_url: str) -> None:
    excluded = [positive_data_acceptance] if _may_be_rejected(case) else []
    if isinstance(case.query, dict) and "watch" in case.query:
        del case.query["watch"]  # endless, with its own tests
        excluded.append(negative_data_rejection)  # it can have been the only invalid value
    if isinstance(case.query, dict) and "exclude" in case.query and _is_sent_empty(case, base_url):
        excluded.append(negative_data_rejection)  # an invalid empty value is sent as the valid ""
    name = case.path_parameters.get("name") if case.path_parameters else None
    if isinstance(name, str) and len(name) % 2:
        case.path_parameters["name"] = KNOWN_POD
    expected = case.path_parameters.get("id") if case.path_parameters else None
    if isinstance(expected, str) and case.method != "DELETE" and sum(expected.encode()) % 2:
        known = known_snapshot if "snapshots" in case.operation.path else known_lease
        case.path_parameters["id"] = known[0]
    case.call_and_validate(base_url=base_url, timeout=WAIT_S_MAX, excluded_checks=excluded)


def _is_sent_empty(case: Case, base_url: str) -> bool:
    parameters = case.as_transport_kwargs(base_url=base_url)["params"]
    url = requests.Request("GET", base_url, params=parameters).prepare().url
    return "exclude" not in parse_qs(urlsplit(url).query)


def _may_be_rejected(case: Case) -> bool:
    """Return whether a rule that no schema can express may reject a valid request."""
    # Several snapshots can have the name, and an archive comes from another server. Keys and values
    # may be encoded, and a revision may be in the future.
    if "/snapshots/{id}" in case.operation.label or "/api/v1/key" in case.operation.label:
        return True
    match case.operation.label:
        case "GET /api/v1/pods" | "GET /api/v1/leases" | "GET /api/v1/snapshots":
            return True  # selectors and tokens have their own grammar
        case "PUT /api/v1/pods/{name}" if isinstance(case.body, dict):
            if case.body.keys() & {"name", "namespace", "resource_version"}:
                return True  # must equal those in the URL and the header
        case "POST /api/v1/leases" | "POST /api/v1/leases/{id}/renew" if isinstance(
            case.body, dict
        ):
            if isinstance(case.body.get("ttl_seconds"), float):
                return True  # 30.0 is an integer in a schema
    if isinstance(case.body, dict) and not all(
        text.isprintable() for text in case.body.values() if isinstance(text, str)
    ):
        return True  # the schema excludes only control characters
    # Access control: roles, names and actions have the rules of Kubernetes. `If-None-Match` may
    # prevent a write, and `If-Match` must agree with the version in the query.
    return (
        "/api/v1/access" in case.operation.label
        or "If-None-Match" in case.headers
        or ("If-Match" in case.headers and "resource_version" in (case.query or {}))
    )
