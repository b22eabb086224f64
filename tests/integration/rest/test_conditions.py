"""Conditional requests: `resource_version`, `If-Match` and `If-None-Match`."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from tests.integration.rest.test_pods import PODS, create, rejection

if TYPE_CHECKING:
    import httpx2
    from tests.support.api import RestApi


@pytest.mark.parametrize("how", ["header", "query", "body"])
async def test_a_conditional_update_happens_only_at_its_version(api: RestApi, how: str) -> None:
    pod = await create(api, "a")

    async def update(version: str, status: str) -> httpx2.Response:
        body = {"status": status}
        if how == "header":
            headers = {"If-Match": f'"{version}"'}
            return await api.client.put(f"{PODS}/a", json=body, headers=headers)
        if how == "query":
            where = {"resource_version": version}
            return await api.client.put(f"{PODS}/a", json=body, params=where)
        return await api.client.put(f"{PODS}/a", json={**body, "resource_version": version})

    first = await update(pod["resource_version"], "one")
    assert first.status_code == 200
    error = rejection(await update(pod["resource_version"], "two"), 409, "conflict")
    assert error["details"] == {"resource_version": first.json()["pod"]["resource_version"]}
    assert (await api.client.get(f"{PODS}/a")).json()["pod"]["status"] == "one"


async def test_a_conditional_delete_happens_only_at_its_version(api: RestApi) -> None:
    pod = await create(api, "a")
    other = {"If-Match": '"1"'}
    rejection(await api.client.delete(f"{PODS}/a", headers=other), 409, "conflict")
    same = {"If-Match": f'"{pod["resource_version"]}"'}
    assert (await api.client.delete(f"{PODS}/a", headers=same)).json() == {"deleted": True}


async def test_if_match_of_any_version_is_no_condition(api: RestApi) -> None:
    await create(api, "a")
    response = await api.client.put(f"{PODS}/a", json={}, headers={"If-Match": "*"})
    assert response.status_code == 200


@pytest.mark.parametrize("tag", ['"1', '"x"', '""', '"1" "2"', "1;2", ""])
async def test_an_if_match_without_a_version_is_rejected(api: RestApi, tag: str) -> None:
    response = await api.client.put(f"{PODS}/a", json={}, headers={"If-Match": tag})
    assert rejection(response, 400, "invalid")["details"]["field"] == "If-Match"


async def test_two_versions_that_differ_are_rejected(api: RestApi) -> None:
    response = await api.client.put(
        f"{PODS}/a", json={"resource_version": "1"}, headers={"If-Match": '"2"'}
    )
    assert rejection(response, 400, "invalid")["details"]["field"] == "resource_version"


@pytest.mark.parametrize(
    "tags",
    ['"{}"', 'W/"{}"', '"999", "{}"', '"{}","999"', '"a,b" , W/"{}"', '"{}-gzip"', "{}", ',"{}",'],
)
async def test_an_update_accepts_every_form_of_its_etag(api: RestApi, tags: str) -> None:
    """Lists were rejected, and so was the weak tag that nginx makes when it compresses."""
    pod = await create(api, "a")
    same = {"If-Match": tags.format(pod["resource_version"])}
    assert (await api.client.put(f"{PODS}/a", json={}, headers=same)).status_code == 200
    error = rejection(await api.client.put(f"{PODS}/a", json={}, headers=same), 409, "conflict")
    assert int(error["details"]["resource_version"]) > int(pod["resource_version"])


async def test_a_list_of_other_versions_prevents_a_write(api: RestApi) -> None:
    pod = await create(api, "a")
    other = {"If-Match": '"998", "999"'}
    for method in ("PUT", "DELETE"):
        response = await api.client.request(method, f"{PODS}/a", json={}, headers=other)
        error = rejection(response, 409, "conflict")
        assert error["details"]["resource_version"] == pod["resource_version"]


@pytest.mark.parametrize("method", ["PUT", "DELETE"])
async def test_if_none_match_prevents_a_write(api: RestApi, method: str) -> None:
    """A `PUT` with `If-None-Match: *`, which must never overwrite, changed the pod."""
    pod = await create(api, "a", status="old")
    version = pod["resource_version"]
    for tags in ("*", f'"{version}"', f'"1", W/"{version}"'):
        response = await api.client.request(
            method, f"{PODS}/a", json={"status": "new"}, headers={"If-None-Match": tags}
        )
        error = rejection(response, 412, "precondition_failed")
        assert error["details"]["resource_version"] == version
    assert (await api.client.get(f"{PODS}/a")).json()["pod"] == pod
    response = await api.client.request(
        method, f"{PODS}/a", json={"status": "new"}, headers={"If-None-Match": '"1"'}
    )
    assert response.status_code == 200


async def test_an_absent_pod_meets_if_none_match(api: RestApi) -> None:
    absent = {"If-None-Match": "*"}
    rejection(await api.client.put(f"{PODS}/a", json={}, headers=absent), 404, "not_found")
    assert (await api.client.delete(f"{PODS}/a", headers=absent)).json() == {"deleted": False}
    created = await api.client.post(PODS, json={"name": "a"}, headers=absent)
    assert created.status_code == 201


async def test_concurrent_writes_all_check_if_none_match(api: RestApi) -> None:
    """A condition that one comparison cannot express is checked again after a conflict."""
    await create(api, "a")
    condition = {"If-None-Match": '"1"'}
    responses = await asyncio.gather(
        *(
            api.client.put(f"{PODS}/a", json={"status": str(number)}, headers=condition)
            for number in range(8)
        )
    )
    assert [response.status_code for response in responses] == [200] * 8


async def test_a_read_of_a_known_version_has_no_body(api: RestApi) -> None:
    """`If-None-Match` had no effect, so that a cache downloaded the same pod again."""
    pod = await create(api, "a")
    version = pod["resource_version"]
    for method in ("GET", "HEAD"):
        for tags in (f'"{version}"', f'W/"{version}"', f'"1", "{version}-gzip"', "*"):
            response = await api.client.request(
                method, f"{PODS}/a", headers={"If-None-Match": tags}
            )
            assert (response.status_code, response.content) == (304, b"")
            assert response.headers["etag"] == f'"{version}"'
            assert "content-length" not in response.headers
        other = await api.client.request(method, f"{PODS}/a", headers={"If-None-Match": '"1"'})
        assert other.status_code == 200


async def test_if_match_is_checked_before_if_none_match(api: RestApi) -> None:
    version = (await create(api, "a"))["resource_version"]
    both = {"If-Match": '"1"', "If-None-Match": f'"{version}"'}
    rejection(await api.client.get(f"{PODS}/a", headers=both), 412, "precondition_failed")
    error = rejection(await api.client.put(f"{PODS}/a", json={}, headers=both), 409, "conflict")
    assert error["details"]["resource_version"] == version
    absent = await api.client.get(f"{PODS}/b", headers=both)
    rejection(absent, 404, "not_found")


async def test_a_condition_that_no_resource_can_meet_prevents_a_write(api: RestApi) -> None:
    """Leases and snapshots have no ETag. Their writes ignored `If-Match`."""
    created = await api.client.post("/api/v1/leases", json={"holder": "a"})
    path = f"/api/v1/leases/{created.json()['lease']['id']}"
    match, absent = {"If-Match": '"1"'}, {"If-None-Match": "*"}
    for response in (
        await api.client.delete(path, headers=match),
        await api.client.post(f"{path}/renew", headers=match),
        await api.client.delete(path, headers=absent),
        await api.client.post(PODS, json={"name": "a"}, headers=match),
    ):
        rejection(response, 412, "precondition_failed")
    assert (await api.client.delete(path, headers={"If-Match": "*"})).json() == {"deleted": True}


@pytest.mark.parametrize("method", ["GET", "PUT", "DELETE"])
async def test_a_malformed_condition_is_rejected_by_name(api: RestApi, method: str) -> None:
    await create(api, "a")
    for field, value in (("If-Match", "x"), ("If-None-Match", "x"), ("If-None-Match", ",")):
        response = await api.client.request(method, f"{PODS}/a", json={}, headers={field: value})
        assert rejection(response, 400, "invalid")["details"]["field"] == field
