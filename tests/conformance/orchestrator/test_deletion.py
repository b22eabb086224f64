"""The options of a deletion have the same effect as in a real kube-apiserver."""

from __future__ import annotations

from itertools import count
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.api_servers import JsonResponse, OwnApi, RealApiServer, Request
from tests.support.store.backends import embedded

if TYPE_CHECKING:
    from decube.kube.metadata import Object

PODS = "/api/v1/namespaces/default/pods"
SPEC = {"nodeName": "any", "containers": [{"name": "a", "image": "a"}]}
_NUMBERS = count()


def outcome(response: JsonResponse) -> tuple[object, ...]:
    metadata = response.item["metadata"]
    return response.status, metadata.get("deletionGracePeriodSeconds"), metadata.get("finalizers")


async def check(real: RealApiServer, *deletions: tuple[str, Object | None]) -> None:
    """Delete a scheduled pod with each query and body in turn, and compare the responses."""
    name = f"deleted-{next(_NUMBERS)}"
    created = Request("POST", PODS, {"metadata": {"name": name}, "spec": SPEC})
    async with embedded() as store:
        own = OwnApi(store)
        await own.start()
        assert (await own.send(created)).status == real.send(created).status == 201
        for query, body in deletions:
            sent = Request("DELETE", f"{PODS}/{name}?{query}", body)
            assert outcome(await own.send(sent)) == outcome(real.send(sent))


@pytest.mark.parametrize(
    "second",
    [{}, {"propagationPolicy": "Foreground"}, {"gracePeriodSeconds": 45}],
    ids=str,
)
async def test_only_a_shorter_grace_period_changes_a_terminating_pod(
    real: RealApiServer, second: Object
) -> None:
    """A second deletion cut the grace period down to that of the pod's spec."""
    await check(real, ("", {"gracePeriodSeconds": 60}), ("", second))


@pytest.mark.parametrize(
    ("query", "body"),
    [
        ("", {"propagationPolicy": None, "dryRun": None, "preconditions": {"uid": None}}),
        ("uid=other", None),
        ("resourceVersion=1", None),
        ("gracePeriodSeconds=", None),
        ("gracePeriodSeconds=-5", None),
        ("gracePeriodSeconds=0", {"gracePeriodSeconds": 7}),
        ("dryRun=", None),
        ("orphanDependents", None),
        ("propagationPolicy=Orphan", None),
        ("propagationPolicy=Orphan", {"propagationPolicy": "Foreground"}),
    ],
    ids=str,
)
async def test_options_are_read_alike(real: RealApiServer, query: str, body: Object | None) -> None:
    """Preconditions in the query were ignored, and an empty grace period forced the deletion."""
    await check(real, (query, body))
