"""Parameters and headers that apply to all resources, and paths that name none."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.api_servers import OwnApi, Request
from tests.support.store.backends import embedded

from decube.apiserver.http.request import ApiRequest
from decube.kube.errors import StatusError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator


@pytest.fixture
async def api() -> AsyncIterator[OwnApi]:
    async with embedded() as store:
        started = OwnApi(store)
        await started.start()
        yield started


async def test_an_invalid_timeout_is_rejected_except_for_long_running_requests(api: OwnApi) -> None:
    paths = ("/version", "/api/v1/namespaces/default/pods/absent/proxy/")
    responses = [await api.send(Request("GET", f"{path}?timeout=soon")) for path in paths]
    assert [response.status for response in responses] == [400, 404]
    assert (await api.send(Request("GET", "/version?timeout=3m"))).status == 200


async def test_a_body_that_is_cut_off_is_not_an_empty_one() -> None:
    """A cancelled DELETE ran without its `dryRun` and preconditions."""

    async def disconnect() -> dict[str, str]:
        return {"type": "http.disconnect"}

    scope = {"method": "DELETE", "raw_path": b"/", "query_string": b"", "headers": []}
    with pytest.raises(StatusError, match="ended before its body"):
        await ApiRequest(scope, disconnect).read_body()


async def test_a_missing_resource_is_not_found_for_a_user_who_may_use_it(api: OwnApi) -> None:
    """It needed permission for its path, so a missing CRD looked like a missing role."""
    api.guard.forbidden = {"get"}
    widgets = "/apis/example.com/v1/widgets"
    assert (await api.send(Request("GET", widgets))).status == 404
    assert (await api.send(Request("GET", f"{widgets}/a"))).status == 403


async def test_a_verbose_probe_lists_its_checks(api: OwnApi) -> None:
    live = await api.exchange(Request("GET", "/livez?verbose"))
    assert live.content == b"[+]ping ok\n[+]etcd ok\nlivez check passed\n"
    ready = await api.exchange(Request("GET", "/readyz?verbose"))
    assert (ready.status, b"[-]bootstrap failed" in ready.content) == (500, True)
    assert b"[-]poststarthook/crd-informer-synced failed: not finished" in ready.content


async def test_a_check_can_be_requested_alone_or_excluded(api: OwnApi) -> None:
    paths = ("/readyz/etcd", "/readyz/poststarthook/bootstrap-controller", "/readyz/absent")
    assert [(await api.exchange(Request("GET", path))).status for path in paths] == [200, 500, 404]
    live = await api.exchange(Request("GET", "/livez?verbose&exclude=etcd&exclude=ping"))
    assert live.content == b"livez check passed\n"


async def test_discovery_has_the_hash_of_the_storage_version(api: OwnApi) -> None:
    async def hash_of(path: str, name: str) -> object:
        resources = (await api.send(Request("GET", path))).item["resources"]
        return {entry["name"]: entry.get("storageVersionHash") for entry in resources}[name]

    assert await hash_of("/api/v1", "pods") == "xPOwRZ+Yhw8="
    assert await hash_of("/apis/events.k8s.io/v1", "events") == await hash_of("/api/v1", "events")
    assert await hash_of("/api/v1", "bindings") is None


async def test_the_root_lists_the_served_paths(api: OwnApi) -> None:
    paths = (await api.send(Request("GET", "/"))).item["paths"]
    assert {"/api", "/api/v1", "/apis/apps", "/apis/apps/v1", "/livez", "/version"} <= set(paths)
