"""What Helm's templates and careless operators send has the effect of a real kube-apiserver."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.api_servers import OwnApi, RealApiServer, Request
from tests.support.orchestrator.comparison import ApiComparison
from tests.support.store.backends import embedded

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.parts.orchestrator.model.metadata import Object

DEFAULT = "/api/v1/namespaces/default"
APPLY = "application/apply-patch+yaml"
CONTAINER = {"name": "main", "image": "nginx"}


@pytest.fixture
async def comparison(real: RealApiServer) -> AsyncIterator[ApiComparison]:
    async with embedded() as store:
        own = OwnApi(store, with_admission=True)
        await own.start()
        yield ApiComparison(real, own)


@pytest.mark.parametrize(
    ("resource", "content", "status"),
    [
        ("secrets", {"data": {"password": None}}, 201),
        ("configmaps", {"binaryData": {"file": None}}, 201),
        ("podtemplates", {"containers": [CONTAINER | {"args": ["--name", None]}]}, 201),
        ("podtemplates", {"securityContext": {"supplementalGroups": [None]}}, 201),
        ("podtemplates", {"runtimeClassName": ""}, 422),
    ],
)
async def test_a_value_that_a_template_left_empty(
    comparison: ApiComparison, resource: str, content: Object, status: int
) -> None:
    """A `null` got 500 in `data` and 400 in a list. No pod can have an empty RuntimeClass."""
    if resource == "podtemplates":
        content = {"template": {"spec": {"containers": [CONTAINER], **content}}}
    body = {"metadata": {"name": "left-empty"}, **content}
    created = Request("POST", f"{DEFAULT}/{resource}?dryRun=All", body)
    assert (await comparison.compare("create", created)).status == status
    assert not comparison.differences


@pytest.mark.parametrize(("name", "namespace"), [("empty-namespace", ""), ("null-namespace", None)])
async def test_an_apply_with_an_empty_namespace_can_be_repeated(
    comparison: ApiComparison, name: str, namespace: str | None
) -> None:
    """The second one failed with `field is immutable`."""
    path = f"{DEFAULT}/configmaps/{name}?fieldManager=helm"
    for value in ("1", "2"):
        metadata = {"name": name, "namespace": namespace}
        body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"a": value}}
        await comparison.compare(value, Request("PATCH", path, body, APPLY))
    assert not comparison.differences
