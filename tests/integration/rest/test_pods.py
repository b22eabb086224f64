"""The routes of pods, over a real socket."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

import pytest

from decube.store.types import Put, Revision, Txn

if TYPE_CHECKING:
    import httpx2
    from tests.support.api import RestApi

PODS = "/api/v1/pods"


async def create(api: RestApi, name: str, **fields: object) -> dict[str, Any]:
    response = await api.client.post(PODS, json={"name": name, **fields})
    assert response.status_code == 201, response.text
    pod: dict[str, Any] = response.json()["pod"]
    return pod


def rejection(response: httpx2.Response, status: int, code: str) -> dict[str, Any]:
    """Check that a response has the common shape of errors; return the error."""
    assert response.status_code == status, response.text
    assert response.headers["content-type"] == "application/json"
    body = response.json()
    assert body.keys() == {"error"}
    error: dict[str, Any] = body["error"]
    assert error.keys() == {"code", "message", "details"}
    assert error["code"] == code
    return error


async def test_the_pod_of_the_quick_start_is_created_and_found(api: RestApi) -> None:
    sent = {
        "name": "nginx-pod",
        "namespace": "default",
        "status": "running",
        "node_name": "node-1",
        "labels": {"app": "nginx", "version": "1.21"},
    }
    created = await api.client.post(PODS, json=sent)
    assert created.status_code == 201
    body = created.json()
    pod = body["pod"]
    assert body == {"pod": pod, "success": True}
    assert {name: pod[name] for name in sent} == sent
    assert pod["annotations"] == {}
    assert pod["created_at"] == pod["updated_at"]
    assert created.headers["etag"] == f'"{pod["resource_version"]}"'

    found = await api.client.get(f"{PODS}/nginx-pod")
    assert found.status_code == 200
    assert found.json() == {"pod": pod, "found": True}
    assert found.headers["etag"] == created.headers["etag"]


async def test_the_error_for_an_existing_pod_has_its_version(api: RestApi) -> None:
    pod = await create(api, "a")
    error = rejection(await api.client.post(PODS, json={"name": "a"}), 409, "already_exists")
    assert error["details"] == {"resource_version": pod["resource_version"]}


async def test_an_absent_pod_is_not_found(api: RestApi) -> None:
    error = rejection(await api.client.get(f"{PODS}/a"), 404, "not_found")
    assert error["message"] == "pod default/a not found"
    rejection(await api.client.put(f"{PODS}/a", json={}), 404, "not_found")


async def test_a_deletion_returns_whether_the_pod_existed(api: RestApi) -> None:
    await create(api, "a")
    assert (await api.client.delete(f"{PODS}/a")).json() == {"deleted": True}
    again = await api.client.delete(f"{PODS}/a")
    assert (again.status_code, again.json()) == (200, {"deleted": False})


async def test_an_update_merges_known_fields(api: RestApi) -> None:
    before = await create(api, "a", status="new", node_name="n1", labels={"x": "1", "y": "2"})
    response = await api.client.put(f"{PODS}/a", json={"status": "running", "labels": {"z": "3"}})
    assert response.status_code == 200
    pod = response.json()["pod"]
    assert response.json() == {"pod": pod, "success": True}
    assert pod["status"] == "running"
    assert pod["node_name"] == "n1"
    assert pod["labels"] == {"z": "3"}
    assert pod["uid"] == before["uid"]
    assert response.headers["etag"] == f'"{pod["resource_version"]}"'


async def test_an_update_changes_only_the_pod_of_its_namespace(api: RestApi) -> None:
    await create(api, "a")
    await create(api, "a", namespace="team")
    for body in ({"status": "x"}, {"status": "x", "namespace": "team"}):
        response = await api.client.put(f"{PODS}/a", params={"namespace": "team"}, json=body)
        assert response.status_code == 200
        assert response.json()["pod"]["namespace"] == "team"
    assert (await api.client.get(f"{PODS}/a")).json()["pod"]["status"] == ""
    response = await api.client.put(f"{PODS}/a", json={"namespace": ""})
    assert response.status_code == 200


async def test_a_pod_that_was_read_can_be_sent_back(api: RestApi) -> None:
    pod = await create(api, "a", status="new")
    assert (await api.client.put(f"{PODS}/a", json={**pod, "status": "x"})).status_code == 200
    stale = await api.client.put(f"{PODS}/a", json={**pod, "status": "y"})
    rejection(stale, 409, "conflict")


async def test_a_pod_keeps_its_name_and_namespace(api: RestApi) -> None:
    await create(api, "a")
    for field in ("name", "namespace"):
        response = await api.client.put(f"{PODS}/a", json={field: "other"})
        assert rejection(response, 400, "invalid")["details"]["field"] == field


async def test_a_new_pod_with_a_version_is_rejected(api: RestApi) -> None:
    response = await api.client.post(PODS, json={"name": "a", "resource_version": "7"})
    assert rejection(response, 400, "invalid")["details"]["field"] == "resource_version"


async def test_an_empty_list_is_not_null(api: RestApi) -> None:
    body = (await api.client.get(PODS)).json()
    assert body["pods"] == []
    assert body["count"] == 0
    assert body["continue"] == ""


async def test_a_list_contains_one_namespace_or_all(api: RestApi) -> None:
    await create(api, "a")
    await create(api, "b", namespace="team")
    for params, names in (
        ({}, ["a"]),
        ({"namespace": ""}, ["a"]),
        ({"namespace": "team"}, ["b"]),
        ({"namespace": "*"}, ["a", "b"]),
        ({"namespace": "none"}, []),
    ):
        body = (await api.client.get(PODS, params=params)).json()
        assert [pod["name"] for pod in body["pods"]] == names
        assert body["count"] == len(names)


async def test_a_list_selects_by_labels(api: RestApi) -> None:
    await create(api, "a", labels={"tier": "web"})
    await create(api, "b", labels={"tier": "db"})
    params = {"label_selector": "tier in (web, cache), !gpu"}
    body = (await api.client.get(PODS, params=params)).json()
    assert [pod["name"] for pod in body["pods"]] == ["a"]


async def test_all_pages_of_a_list_are_at_one_revision(api: RestApi) -> None:
    for number in range(5):
        await create(api, f"p{number}")
    names, versions, token = [], set(), ""
    while True:
        params = {"limit": "2", **({"continue": token} if token else {})}
        body = (await api.client.get(PODS, params=params)).json()
        await create(api, f"q{len(names)}")
        names += [pod["name"] for pod in body["pods"]]
        versions.add(body["resource_version"])
        token = body["continue"]
        if not token:
            break
    assert names == [f"p{number}" for number in range(5)]
    assert len(versions) == 1


async def test_a_page_of_a_compacted_list_is_gone(api: RestApi) -> None:
    for number in range(3):
        await create(api, f"p{number}")
    first = (await api.client.get(PODS, params={"limit": "2"})).json()
    last = await create(api, "p9")
    await api.store.compact(Revision(int(last["resource_version"])))
    params = {"limit": "2", "continue": first["continue"]}
    rejection(await api.client.get(PODS, params=params), 410, "compacted")


@pytest.mark.parametrize(
    ("params", "field"),
    [
        ({"label_selector": "a in"}, "label_selector"),
        ({"continue": "zzz"}, "continue"),
        ({"limit": "x"}, "limit"),
        ({"limit": "-1"}, "limit"),
        ({"limit": "5001"}, "limit"),
        ({"namespace": "A"}, "namespace"),
        ({"watch": "perhaps"}, "watch"),
        ({"resource_version": "1"}, "resource_version"),
        ({"watch": "true", "limit": "1"}, "limit"),
        ({"watch": "true", "continue": "x"}, "continue"),
        ({"watch": "true", "resource_version": "x"}, "resource_version"),
        ({"watch": "true", "resource_version": "999999"}, "resource_version"),
        ({"lable_selector": "a"}, "lable_selector"),
    ],
)
async def test_an_invalid_parameter_is_rejected_by_name(
    api: RestApi, params: dict[str, str], field: str
) -> None:
    error = rejection(await api.client.get(PODS, params=params), 400, "invalid")
    assert error["details"]["field"] == field


async def test_usual_spellings_of_parameters_are_accepted(api: RestApi) -> None:
    """`watch=True` and a space after a value were rejected."""
    await create(api, "a", namespace="team")
    for value in ("False", "no", " 0 ", "off"):
        query = {"watch": value, "namespace": " team ", "limit": "5 ", "consistency": "Strong"}
        response = await api.client.get(PODS, params=query)
        assert response.json()["count"] == 1, response.text
    for value in ("True", "YES", "on"):
        rejected = await api.client.get(PODS, params={"watch": value, "limit": "1"})
        assert "watch=true" in rejection(rejected, 400, "invalid")["message"]


async def test_the_error_for_a_parameter_without_a_value_says_so(api: RestApi) -> None:
    error = rejection(await api.client.get(f"{PODS}?watch"), 400, "invalid")
    assert error["message"] == "watch has no value: write watch=true or watch=false"


async def test_the_error_for_an_unknown_parameter_suggests_a_known_one(api: RestApi) -> None:
    error = rejection(await api.client.get(PODS, params={"lable_selector": "a"}), 400, "invalid")
    assert "did you mean label_selector?" in error["message"]


async def test_a_repeated_parameter_is_rejected(api: RestApi) -> None:
    response = await api.client.get(f"{PODS}?namespace=a&namespace=b")
    assert "given twice" in rejection(response, 400, "invalid")["message"]


async def test_concurrent_updates_all_succeed(api: RestApi) -> None:
    await create(api, "a")
    responses = await asyncio.gather(
        *(api.client.put(f"{PODS}/a", json={"status": str(n)}) for n in range(20))
    )
    assert {response.status_code for response in responses} == {200}
    versions = {response.json()["pod"]["resource_version"] for response in responses}
    assert len(versions) == 20


async def test_the_error_for_a_damaged_row_names_the_key(api: RestApi) -> None:
    await api.store.txn(Txn(success=(Put(b"/decube/pods/default/a", b"garbage"),)))
    error = rejection(await api.client.get(f"{PODS}/a"), 500, "corrupt")
    assert error["details"]["key"] == "/decube/pods/default/a"
    assert (await api.client.get(PODS)).json()["unreadable"] == 1
    assert (await api.client.delete(f"{PODS}/a")).json() == {"deleted": True}
    assert (await api.client.delete(f"{PODS}/a")).json() == {"deleted": False}


@pytest.mark.parametrize("name", ["UPPER", "a b", "it's", "h\xe9", "%41", "a?b#c", "*"])
async def test_a_row_with_an_invalid_name_is_listed_and_can_be_deleted(
    api: RestApi, name: str
) -> None:
    await api.store.txn(Txn(success=(Put(f"/decube/pods/default/{name}".encode(), b"x"),)))
    listed = (await api.client.get(PODS)).json()
    assert (listed["unreadable"], listed["unreadable_names"]) == (1, [f"default/{name}"])
    path = f"{PODS}/{quote(name, safe='')}"
    rejection(await api.client.get(path), 400, "invalid")
    assert (await api.client.delete(path)).json() == {"deleted": True}
    rejection(await api.client.delete(path), 400, "invalid")
    assert (await api.client.get(PODS)).json()["unreadable"] == 0


@pytest.mark.parametrize("consistency", ["strong", "local"])
async def test_reads_accept_a_consistency(api: RestApi, consistency: str) -> None:
    await create(api, "a")
    expected = {"consistency": consistency}
    assert (await api.client.get(f"{PODS}/a", params=expected)).json()["found"]
    assert (await api.client.get(PODS, params=expected)).json()["count"] == 1


@pytest.mark.parametrize("path", [PODS, f"{PODS}/a"])
async def test_an_unknown_consistency_is_rejected(api: RestApi, path: str) -> None:
    response = await api.client.get(path, params={"consistency": "eventual"})
    assert rejection(response, 400, "invalid")["details"]["field"] == "consistency"
