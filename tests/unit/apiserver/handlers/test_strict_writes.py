"""Strict clients learn about all unknown and repeated fields of a body."""

from __future__ import annotations

import json
import re

import pytest
from tests.support.orchestrator.api_servers import OwnApi
from tests.support.store.backends import embedded

APPLY = "application/apply-patch+yaml"
BODY = """{"metadata": {"name": "a"}, "spec": {"unknown": 1, "replicas": 2, "replicas": 3,
 "selector": {"matchLabels": {"a": "b"}}, "template": {"metadata": {"labels": {"a": "b"}},
 "spec": {"containers": [{"name": "a", "name": "b", "image": "c"}]}}}}"""
FAULTS = (
    'unknown field "spec.unknown"',
    'duplicate field "spec.replicas"',
    'duplicate field "spec.template.spec.containers[0].name"',
)


@pytest.mark.parametrize("validation", ["Strict", "Warn"])
async def test_unknown_and_repeated_fields_have_their_paths(validation: str) -> None:
    """A repeated field was named without its path, and hid the unknown ones."""
    async with embedded() as store:
        api = OwnApi(store)
        await api.start()
        response = await api._client.post(
            f"/apis/apps/v1/namespaces/default/deployments?fieldValidation={validation}",
            content=BODY,
            headers={"Content-Type": "application/json"},
        )
    if validation == "Strict":
        assert response.status_code == 400
        assert response.json()["message"].endswith(f"strict decoding error: {', '.join(FAULTS)}")
    else:
        assert response.status_code == 201
        found = response.headers.get_list("warning")
        assert found == ['299 - "' + text.replace('"', '\\"') + '"' for text in FAULTS]


TWICE_IN_JSON = {
    "apiVersion": "v1",
    "kind": "ConfigMap",
    "metadata": {"name": "a"},
    "data": {"port": "1", "other": "2"},
}
TWICE = """apiVersion: v1
kind: ConfigMap
metadata: {name: a}
data:
  port: 22:22
  port: 33:33
"""


async def test_a_strict_apply_with_repeated_keys_names_their_lines() -> None:
    """The object was created before the error, or the whole text was unreadable."""
    async with embedded() as store:
        api = OwnApi(store)
        await api.start()
        path = "/api/v1/namespaces/default/configmaps/a"
        options = {"fieldManager": "me", "fieldValidation": "Strict"}
        for content in (TWICE, json.dumps(TWICE_IN_JSON).replace("other", "port")):
            response = await api._client.patch(
                path, params=options, content=content, headers={"Content-Type": APPLY}
            )
            assert response.status_code == 400
            assert re.search(r'line \d: key "port" already set in map$', response.json()["message"])
            assert (await api._client.get(path)).status_code == 404
        response = await api._client.patch(
            path, params={"fieldManager": "me"}, content=TWICE, headers={"Content-Type": APPLY}
        )
    assert response.json()["data"] == {"port": "33:33"}
    assert response.headers["warning"] == r'299 - "line 6: key \"port\" already set in map"'


async def test_a_strict_merge_patch_has_no_repeated_fields() -> None:
    """The last one was used without a word."""
    async with embedded() as store:
        api = OwnApi(store)
        await api.start()
        response = await api._client.patch(
            "/api/v1/namespaces/default?fieldValidation=Strict",
            content='{"metadata": {"labels": {"a": "b", "a": "c"}}}',
            headers={"Content-Type": "application/merge-patch+json"},
        )
    assert response.status_code == 422
    assert response.json()["message"].endswith('duplicate field "metadata.labels.a"')
