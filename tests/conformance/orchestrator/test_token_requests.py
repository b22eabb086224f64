"""A TokenRequest is bound to the same objects as in a real kube-apiserver."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.orchestrator.api_servers import OwnApi, RealApiServer, Request
from tests.support.orchestrator.comparison import ApiComparison
from tests.support.store.backends import embedded

if TYPE_CHECKING:
    from decube.kube.metadata import Object

CORE = "/api/v1/namespaces/default"
SECRET = {"kind": "Secret", "name": "bound"}
REFERENCES: list[Object | None] = [
    None,
    {},
    SECRET,
    SECRET | {"apiVersion": "v1"},
    SECRET | {"apiVersion": "apps/v1"},
    SECRET | {"kind": "secret"},
]


async def test_bound_object_references_are_read_alike(real: RealApiServer) -> None:
    """One without `apiVersion` was rejected, and an empty one gave an unbound token."""
    async with embedded() as store:
        own = OwnApi(store)
        await own.start()
        comparison = ApiComparison(real, own)
        comparison.mask = lambda body: {"message": body.get("message")}
        for resource in ("serviceaccounts", "secrets"):
            body = {"metadata": {"name": "bound"}}
            await comparison.send(Request("POST", f"{CORE}/{resource}", body))
        for reference in REFERENCES:
            path, spec = f"{CORE}/serviceaccounts/bound/token", {"boundObjectRef": reference}
            await comparison.compare(str(reference), Request("POST", path, {"spec": spec}))
    assert not comparison.differences
