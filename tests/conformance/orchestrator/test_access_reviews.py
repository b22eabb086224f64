"""The selectors of an access review are validated as by a real kube-apiserver."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.api_servers import JsonResponse, OwnApi, RealApiServer, Request
from tests.support.store.backends import embedded

if TYPE_CHECKING:
    from decube.kube.metadata import Object

SELECTORS: list[Object] = [
    {},
    {"rawSelector": "a b"},
    {"rawSelector": "a=b", "requirements": [{"key": "a", "operator": "Exists"}]},
    {"requirements": [{"key": "a", "operator": "In"}]},
    {"requirements": [{"key": "a", "operator": "Newer", "values": ["b"]}]},
    {"requirements": [{"key": "", "operator": "Exists", "values": ["a"]}]},
    {"requirements": [{"key": "a b", "operator": "In", "values": ["a b"]}]},
]


def outcome(response: JsonResponse) -> object:
    causes = response.item.get("details", {}).get("causes", ())
    return response.status, {(cause["field"], cause["reason"]) for cause in causes}


@pytest.mark.parametrize("field", ["fieldSelector", "labelSelector"])
async def test_malformed_selectors_are_rejected_alike(real: RealApiServer, field: str) -> None:
    """All were accepted."""
    path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"
    async with embedded() as store:
        own = OwnApi(store)
        await own.start()
        for selector in SELECTORS:
            attributes = {"verb": "list", "resource": "pods", field: selector}
            request = Request("POST", path, {"spec": {"resourceAttributes": attributes}})
            assert outcome(await own.send(request)) == outcome(real.send(request)), selector
