"""Updates of a status change the metadata of some kinds too."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.api_servers import OwnApi, Request
from tests.support.orchestrator.examples import read_examples
from tests.support.store.backends import embedded

if TYPE_CHECKING:
    from decube.kube.metadata import Object

NETWORKING = "/apis/networking.k8s.io/v1"


@pytest.mark.parametrize(
    ("path", "spec", "annotations"),
    [
        ("/apis/policy/v1/namespaces/default/poddisruptionbudgets", {}, {"by": "me"}),
        (f"{NETWORKING}/namespaces/default/ingresses", {"rules": [{}]}, {"by": "me"}),
        (f"{NETWORKING}/servicecidrs", {"cidrs": ["10.0.0.0/24"]}, None),
    ],
)
async def test_a_status_comes_with_annotations(
    path: str, spec: Object, annotations: Object | None
) -> None:
    """Only Deployments and core kinds took annotations with the status."""
    async with embedded() as store:
        api = OwnApi(store)
        await api.start()
        await api.send(Request("POST", path, {"metadata": {"name": "a"}, "spec": spec}))
        patch = {"metadata": {"annotations": {"by": "me"}}, "status": {}}
        media = "application/merge-patch+json"
        patched = await api.send(Request("PATCH", f"{path}/a/status", patch, media))
    assert patched.status == 200, patched.item
    assert patched.item["metadata"].get("annotations") == annotations


async def test_a_request_for_a_certificate_is_approved_by_its_own_url() -> None:
    """The conditions were not stored, so nobody could approve a request."""
    requests = "/apis/certificates.k8s.io/v1/certificatesigningrequests"
    (spec,) = (
        example.content["spec"]
        for example in read_examples("examples/groups.yaml")
        if example.kind.kind == "CertificateSigningRequest"
    )
    approval = {"status": {"conditions": [{"type": "Approved", "status": "True"}]}}
    async with embedded() as store:
        api = OwnApi(store)
        await api.start()
        await api.send(Request("POST", requests, {"metadata": {"name": "a"}, "spec": spec}))
        media = "application/merge-patch+json"
        patched = await api.send(Request("PATCH", f"{requests}/a/approval", approval, media))
    assert patched.status == 200, patched.item
    assert [condition["type"] for condition in patched.item["status"]["conditions"]] == ["Approved"]


async def test_a_review_cannot_be_a_table() -> None:
    """It was an object, which a client that wants a table cannot read."""
    reviews = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"
    question = {"spec": {"nonResourceAttributes": {"path": "/", "verb": "get"}}}
    async with embedded() as store:
        api = OwnApi(store)
        await api.start()
        request = Request(
            "POST", reviews, question, accept="application/json;as=Table;g=meta.k8s.io"
        )
        assert (await api.send(request)).status == 406
        assert (await api.send(Request("POST", reviews, question))).status == 201
