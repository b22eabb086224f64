"""Less common options of requests have the same effect as in a real kube-apiserver."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.api_servers import OwnApi, RealApiServer, Request
from tests.support.store.backends import embedded
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

DEFAULT = "/api/v1/namespaces/default"
MAPS = f"{DEFAULT}/configmaps"
MERGE = "application/merge-patch+json"
REJECTED = [
    Request("DELETE", DEFAULT),
    Request("DELETE", "/api/v1/configmaps"),
    Request("POST", f"{MAPS}/a", {"metadata": {"name": "a"}}),
    Request(
        "POST",
        "/apis/authorization.k8s.io/v1/namespaces/default/localsubjectaccessreviews",
        {"spec": {"user": "ann", "resourceAttributes": {"namespace": "other", "verb": "get"}}},
    ),
    Request("DELETE", f"{MAPS}/a", {"propagationPolicy": "orphan"}),
    Request("DELETE", f"{MAPS}/a?propagationPolicy=Orphan&orphanDependents=true"),
    Request("DELETE", f"{MAPS}?resourceVersionMatch=Exact"),
    Request("GET", f"{MAPS}?resourceVersionMatch=Exact"),
    Request("GET", f"{MAPS}?resourceVersionMatch=Exact&resourceVersion=0"),
    Request("GET", f"{MAPS}?resourceVersionMatch=Newest&resourceVersion=1"),
    Request("GET", f"{MAPS}?sendInitialEvents=true"),
    Request("GET", f"{MAPS}?watch=1&sendInitialEvents=true"),
    Request("GET", f"{MAPS}?watch=1&resourceVersionMatch=NotOlderThan"),
]


@pytest.fixture
async def own() -> AsyncIterator[OwnApi]:
    async with embedded() as store:
        made = OwnApi(store, with_admission=True)
        await made.start()
        yield made


@pytest.mark.parametrize("sent", REJECTED, ids=lambda sent: f"{sent.method} {sent.path}")
async def test_wrong_options_are_rejected(real: RealApiServer, own: OwnApi, sent: Request) -> None:
    """They were ignored: a misspelt `Orphan` deleted what it was to keep."""
    found, expected = await own.send(sent), real.send(sent)
    assert found.status == expected.status
    assert (
        found.item["message"].split("invalid: ")[-1]
        == expected.item["message"].split("invalid: ")[-1]
    )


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
    assert (await own.send(created)).status == real.send(created).status == 201
    assert (await own.send(deleted)).item["kind"] == real.send(deleted).item["kind"]


async def test_an_ingress_gets_the_default_class(own: OwnApi) -> None:
    group = "/apis/networking.k8s.io/v1"
    metadata = {
        "name": "usual",
        "annotations": {"ingressclass.kubernetes.io/is-default-class": "true"},
    }
    usual = {"metadata": metadata, "spec": {"controller": "example.com/any"}}
    ingress = {"metadata": {"name": "web"}, "spec": {"rules": [{"host": "example.com"}]}}
    await own.send(Request("POST", f"{group}/ingressclasses", usual))
    found = await own.send(Request("POST", f"{group}/namespaces/default/ingresses", ingress))
    assert found.item["spec"]["ingressClassName"] == "usual"


async def test_fields_select_the_same_objects(real: RealApiServer, own: OwnApi) -> None:
    """Services could not be selected as kube-proxy does it, and no Job had any count."""
    services, jobs = f"{DEFAULT}/services", "/apis/batch/v1/namespaces/default/jobs"
    pod = {"restartPolicy": "Never", "containers": [{"name": "a", "image": "a"}]}
    for path, spec in ((services, {"clusterIP": "None"}), (jobs, {"template": {"spec": pod}})):
        created = Request("POST", path, {"metadata": {"name": "selected"}, "spec": spec})
        assert (await own.send(created)).status == real.send(created).status == 201
    for path, selector, count in (
        (services, "spec.clusterIP!=None", 0),
        (services, "spec.type=ClusterIP", 1),
        (jobs, "status.successful=0", 1),
    ):
        sent = Request("GET", f"{path}?fieldSelector=metadata.name=selected,{selector}")
        assert len((await own.send(sent)).item["items"]) == count
        assert len(real.send(sent).item["items"]) == count


@pytest.mark.parametrize(
    ("user_agent", "query", "is_indented"),
    [
        ("curl/8.5.0", "", True),
        ("Wget/1.21", "", True),
        ("curl/8.5.0", "?pretty=false", False),
        ("kubectl/v1.34.3", "", False),
        ("kubectl/v1.34.3", "?pretty=True", True),
        ("kubectl/v1.34.3", "?pretty=yes", False),
    ],
)
async def test_json_is_indented_for_people(
    real: RealApiServer, own: OwnApi, user_agent: str, query: str, *, is_indented: bool
) -> None:
    """Scripts search the output of curl for lines such as `"allowed": true`."""
    for path in (DEFAULT, MAPS, f"{MAPS}/missing", "/api"):
        sent = Request("GET", path + query, user_agent=user_agent)
        for response in (real.exchange(sent), await own.exchange(sent)):
            assert (b'\n  "kind": "' in response.content) == is_indented, path


async def test_a_list_that_is_sent_in_chunks_is_indented_like_others(own: OwnApi) -> None:
    for name in "abcde":
        body = {"metadata": {"name": name}, "data": {"text": "]" * 100_000}}
        assert (await own.send(Request("POST", MAPS, body))).status == 201
    response = await own.exchange(Request("GET", f"{MAPS}?pretty=1"))
    assert not response.header_values("content-length")
    assert response.content.decode() == json.dumps(
        (await own.send(Request("GET", MAPS))).item, indent=2
    )


async def test_the_core_group_may_be_written_as_an_empty_one(
    real: RealApiServer, own: OwnApi
) -> None:
    """Programs join the group and the version with a slash."""
    body = {"apiVersion": "/v1", "kind": "ConfigMap", "metadata": {"name": "empty-group"}}
    for sent in (Request("POST", MAPS, body), Request("PUT", f"{MAPS}/empty-group", body)):
        for response in (real.send(sent), await own.send(sent)):
            assert (response.item["kind"], response.item["apiVersion"]) == ("ConfigMap", "v1")


async def test_no_proxy_may_cache_a_response(real: RealApiServer, own: OwnApi) -> None:
    for path in (DEFAULT, f"{MAPS}/missing", MAPS, "/apis"):
        sent = Request("GET", path)
        for response in (real.exchange(sent), await own.exchange(sent)):
            assert response.header_values("cache-control") == ["no-cache, private"], path


async def test_very_many_values_are_not_indented(own: OwnApi) -> None:
    """If they are deeply nested, the response could be a hundred times as large."""
    for name in "ab":
        data = {str(number): "" for number in range(60_000)}
        body = {"metadata": {"name": name}, "data": data}
        assert (await own.send(Request("POST", MAPS, body))).status == 201
    for path in (f"{MAPS}/a", MAPS):
        content = (await own.exchange(Request("GET", f"{path}?pretty=1"))).content
        assert content.count(b"\n") < 100
        assert json.loads(content) == (await own.send(Request("GET", path))).item


async def test_a_list_is_never_older_than_its_client_wants(own: OwnApi) -> None:
    found = await own.send(Request("GET", f"{MAPS}?resourceVersion=1000000"))
    assert found.status == 504
    assert found.item["details"]["causes"][0]["reason"] == "ResourceVersionTooLarge"
    assert (await own.send(Request("GET", f"{MAPS}?resourceVersion=1"))).status == 200


async def test_an_object_is_never_older_than_its_client_wants(own: OwnApi) -> None:
    assert (await own.send(Request("GET", f"{DEFAULT}?resourceVersion=1000000"))).status == 504
    assert (await own.send(Request("GET", f"{DEFAULT}?resourceVersion=1"))).status == 200


async def test_initial_events_are_never_older_than_their_client_wants(own: OwnApi) -> None:
    """An informer that had seen a later state silently went back in time."""
    query = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan"
    lines = await own.watch("/api/v1/namespaces", f"{query}&resourceVersion=1000000")
    event = json.loads(await anext(lines))
    await lines.aclose()
    assert event["type"] == "ERROR"
    assert event["object"]["details"]["causes"][0]["reason"] == "ResourceVersionTooLarge"


@pytest.mark.parametrize(
    ("phase", "ready", "healthy", "policy"),
    [
        ("Running", "True", 1, "AlwaysAllow"),
        ("Running", "False", 1, "IfHealthyBudget"),
        ("Running", "False", 0, "IfHealthyBudget"),
        ("Running", "False", 0, "AlwaysAllow"),
        ("Pending", "False", 0, "IfHealthyBudget"),
    ],
)
async def test_budgets_protect_the_same_pods(  # noqa: PLR0913, PLR0917 - the cases
    real: RealApiServer, own: OwnApi, phase: str, ready: str, healthy: int, policy: str
) -> None:
    """Pods that were not ready blocked a drain, and evicted ones lacked their condition."""
    name = f"{phase}-{ready}-{healthy}-{policy}".lower()
    metadata = {"name": name, "labels": {"app": name}}
    pod, budgets = (
        f"{DEFAULT}/pods/{name}",
        "/apis/policy/v1/namespaces/default/poddisruptionbudgets",
    )
    spec = {"nodeName": "any", "containers": [{"name": "a", "image": "a"}]}
    status = {"phase": phase, "conditions": [{"type": "Ready", "status": ready}]}
    budget = {"selector": {"matchLabels": {"app": name}}, "unhealthyPodEvictionPolicy": policy}
    counts = {"observedGeneration": 1, "currentHealthy": healthy, "desiredHealthy": 1}
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
    await own.send(Request("POST", f"{DEFAULT}/serviceaccounts", {"metadata": {"name": "default"}}))
    for sent in (
        Request("POST", f"{DEFAULT}/pods", {"metadata": metadata, "spec": spec}),
        Request("PATCH", f"{pod}/status", {"status": status}, MERGE),
        Request("POST", budgets, {"metadata": metadata, "spec": budget}),
        Request("PATCH", f"{budgets}/{name}/status", {"status": counts}, MERGE),
        Request("POST", f"{pod}/eviction", eviction),
    ):
        assert (await own.send(sent)).status == real.send(sent).status
    found, expected = (
        [
            (condition["type"], condition.get("reason"))
            for condition in response.item["status"]["conditions"]
        ]
        for response in (await own.send(Request("GET", pod)), real.send(Request("GET", pod)))
    )
    assert found == expected


@pytest.mark.parametrize(
    "path", [MAPS, f"{DEFAULT}/endpoints", "/apis/coordination.k8s.io/v1/namespaces/default/leases"]
)
async def test_an_update_creates_the_same_kinds(
    real: RealApiServer, own: OwnApi, path: str
) -> None:
    """None was created, though programs take their leases like that."""
    sent = Request("PUT", f"{path}/put", {"metadata": {"name": "put", "resourceVersion": "2"}})
    assert (await own.send(sent)).status == real.send(sent).status


async def test_a_json_patch_replaces_a_missing_field(real: RealApiServer, own: OwnApi) -> None:
    """The standard rejects that, but scripts rely on it."""
    operations = [{"op": "replace", "path": "/data", "value": {"a": "b"}}]
    for sent in (
        Request("POST", MAPS, {"metadata": {"name": "patched"}}),
        Request("PATCH", f"{MAPS}/patched", operations, "application/json-patch+json"),
    ):
        assert (await own.send(sent)).item.get("data") == real.send(sent).item.get("data")


async def test_the_priority_classes_of_the_system_stay(real: RealApiServer, own: OwnApi) -> None:
    path, name = "/apis/scheduling.k8s.io/v1/priorityclasses", "system-node-critical"
    wait_until(lambda: real.send(Request("GET", f"{path}/{name}")).status == 200, "it exists")
    await own.send(Request("POST", path, {"metadata": {"name": name}, "value": 2_000_001_000}))
    deletion = Request("DELETE", f"{path}/{name}")
    assert await own.send(deletion) == real.send(deletion)


async def test_a_patch_cannot_remove_all_metadata(real: RealApiServer, own: OwnApi) -> None:
    """A YAML patch with an empty `metadata:` removed the labels, finalizers and owners."""
    created = Request("POST", MAPS, {"metadata": {"name": "labeled", "labels": {"a": "b"}}})
    patched = Request("PATCH", f"{MAPS}/labeled", {"metadata": None}, MERGE)
    assert (await own.send(created)).status == real.send(created).status == 201
    assert await own.send(patched) == real.send(patched)


async def test_a_patch_cannot_remove_the_name(real: RealApiServer, own: OwnApi) -> None:
    """A JSON patch that added `/metadata` with only a label removed the finalizers and owners."""
    created = Request("POST", MAPS, {"metadata": {"name": "named", "finalizers": ["a.io/b"]}})
    patch = [{"op": "add", "path": "/metadata", "value": {"labels": {"a": "b"}}}]
    patched = Request("PATCH", f"{MAPS}/named", patch, "application/json-patch+json")
    assert (await own.send(created)).status == real.send(created).status == 201
    assert await own.send(patched) == real.send(patched)


@pytest.mark.parametrize("method", ["PUT", "PATCH"])
async def test_a_write_needs_a_body(real: RealApiServer, own: OwnApi, method: str) -> None:
    """A PUT without one replaced the object with an empty one."""
    name = f"filled-{method.lower()}"
    created = Request("POST", MAPS, {"metadata": {"name": name}, "data": {"a": "b"}})
    empty = Request(method, f"{MAPS}/{name}", b"", MERGE if method == "PATCH" else "")
    assert (await own.send(created)).status == real.send(created).status == 201
    assert (await own.send(empty)).status == real.send(empty).status == 400


async def test_the_query_of_a_list_is_read_alike(real: RealApiServer, own: OwnApi) -> None:
    """These were rejected."""
    pods, spec = (
        f"{DEFAULT}/pods",
        {"nodeName": "host", "containers": [{"name": "a", "image": "a"}]},
    )
    await own.send(Request("POST", f"{DEFAULT}/serviceaccounts", {"metadata": {"name": "default"}}))
    created = Request("POST", pods, {"metadata": {"name": "listed"}, "spec": spec})
    assert (await own.send(created)).status == real.send(created).status == 201
    for query in (
        "fieldSelector=,metadata.name=listed,",
        "fieldSelector=metadata.name!=a%5C%5C,metadata.name=listed",
        "fieldSelector=spec.host=host",
        "fieldSelector=metadata.name=listed&limit=-1",
    ):
        sent = Request("GET", f"{pods}?{query}")
        for response in (real.send(sent), await own.send(sent)):
            assert len(response.item.get("items", ())) == 1, query


async def test_a_collection_stays_if_its_list_is_not_acceptable(
    real: RealApiServer, own: OwnApi
) -> None:
    """It was deleted, although the response was 406."""
    for sent, status in (
        (Request("POST", MAPS, {"metadata": {"name": "kept"}}), 201),
        (Request("DELETE", f"{MAPS}?fieldSelector=metadata.name=kept", accept="text/html"), 406),
        (Request("GET", f"{MAPS}/kept"), 200),
    ):
        assert (await own.send(sent)).status == real.send(sent).status == status


async def test_a_scale_can_be_read_as_metadata(real: RealApiServer, own: OwnApi) -> None:
    """The whole `Scale` was returned."""
    path = f"{DEFAULT}/replicationcontrollers"
    template = {
        "metadata": {"labels": {"app": "scaled"}},
        "spec": {"containers": [{"name": "a", "image": "a"}]},
    }
    body = {"metadata": {"name": "read-as-metadata"}, "spec": {"template": template}}
    created = Request("POST", path, body)
    assert (await own.send(created)).status == real.send(created).status == 201
    accept = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"
    sent = Request("GET", f"{path}/read-as-metadata/scale", accept=accept)
    assert (await own.send(sent)).item["kind"] == real.send(sent).item["kind"]
