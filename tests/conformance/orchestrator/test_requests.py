"""Less common options of requests have the same effect as in a real kube-apiserver."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.api_servers import OwnApi, RealApiServer, Request
from tests.support.stores import embedded

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

DEFAULT = "/api/v1/namespaces/default"
MAPS = f"{DEFAULT}/configmaps"
REFUSED = [
    Request("DELETE", DEFAULT),
    Request("DELETE", f"{MAPS}/a", {"propagationPolicy": "orphan"}),
    Request("DELETE", f"{MAPS}/a?propagationPolicy=Orphan&orphanDependents=true"),
    Request("GET", f"{MAPS}?resourceVersionMatch=Exact"),
    Request("GET", f"{MAPS}?resourceVersionMatch=Exact&resourceVersion=0"),
    Request("GET", f"{MAPS}?resourceVersionMatch=Newest&resourceVersion=1"),
    Request("GET", f"{MAPS}?sendInitialEvents=true"),
    Request("GET", f"{MAPS}?watch=1&sendInitialEvents=true"),
    Request("GET", f"{MAPS}?watch=1&resourceVersionMatch=NotOlderThan"),
]


@pytest.fixture(scope="module")
def real(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealApiServer]:
    with RealApiServer(tmp_path_factory.mktemp("kube-apiserver")) as server:
        server.ensure_started()
        yield server


@pytest.fixture
async def own() -> AsyncIterator[OwnApi]:
    async with embedded() as store:
        made = OwnApi(store, is_reviewed=True)
        await made.start()
        yield made


@pytest.mark.parametrize("sent", REFUSED, ids=lambda sent: f"{sent.method} {sent.path}")
async def test_wrong_options_are_refused(real: RealApiServer, own: OwnApi, sent: Request) -> None:
    """They were ignored: a misspelt `Orphan` deleted what it was to keep."""
    assert await own.answer(sent) == real.answer(sent)


@pytest.mark.parametrize(
    ("path", "fields"),
    [
        (MAPS, {}),
        (f"{DEFAULT}/serviceaccounts", {}),
        (f"{DEFAULT}/services", {"spec": {"clusterIP": "None"}}),
        (f"{DEFAULT}/resourcequotas", {}),
        ("/apis/storage.k8s.io/v1/storageclasses", {"provisioner": "any"}),
    ],
)
async def test_a_deletion_returns_the_same_kind(
    real: RealApiServer, own: OwnApi, path: str, fields: dict[str, object]
) -> None:
    """All but pods were a `Status`, which typed clients read as an empty object."""
    created = Request("POST", path, {"metadata": {"name": "gone"}, **fields})
    deleted = Request("DELETE", f"{path}/gone")
    assert (await own.answer(created)).status == real.answer(created).status == 201
    assert (await own.answer(deleted)).item["kind"] == real.answer(deleted).item["kind"]


async def test_an_ingress_gets_the_default_class(own: OwnApi) -> None:
    group = "/apis/networking.k8s.io/v1"
    metadata = {
        "name": "usual",
        "annotations": {"ingressclass.kubernetes.io/is-default-class": "true"},
    }
    usual = {"metadata": metadata, "spec": {"controller": "example.com/any"}}
    ingress = {"metadata": {"name": "web"}, "spec": {"rules": [{"host": "example.com"}]}}
    await own.answer(Request("POST", f"{group}/ingressclasses", usual))
    found = await own.answer(Request("POST", f"{group}/namespaces/default/ingresses", ingress))
    assert found.item["spec"]["ingressClassName"] == "usual"


async def test_fields_select_the_same_objects(real: RealApiServer, own: OwnApi) -> None:
    """Services could not be selected as kube-proxy does it, and no Job had any count."""
    services, jobs = f"{DEFAULT}/services", "/apis/batch/v1/namespaces/default/jobs"
    pod = {"restartPolicy": "Never", "containers": [{"name": "a", "image": "a"}]}
    for path, spec in ((services, {"clusterIP": "None"}), (jobs, {"template": {"spec": pod}})):
        created = Request("POST", path, {"metadata": {"name": "selected"}, "spec": spec})
        assert (await own.answer(created)).status == real.answer(created).status == 201
    for path, selector, count in (
        (services, "spec.clusterIP!=None", 0),
        (services, "spec.type=ClusterIP", 1),
        (jobs, "status.successful=0", 1),
    ):
        sent = Request("GET", f"{path}?fieldSelector=metadata.name=selected,{selector}")
        assert len((await own.answer(sent)).item["items"]) == count
        assert len(real.answer(sent).item["items"]) == count


async def test_a_list_is_never_older_than_its_client_wants(own: OwnApi) -> None:
    found = await own.answer(Request("GET", f"{MAPS}?resourceVersion=1000000"))
    assert found.status == 504
    assert found.item["details"]["causes"][0]["reason"] == "ResourceVersionTooLarge"
    assert (await own.answer(Request("GET", f"{MAPS}?resourceVersion=1"))).status == 200
