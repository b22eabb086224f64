"""Paths resolve to resources, and query strings to parameters."""

from __future__ import annotations

from urllib.parse import parse_qsl

import pytest

from decube.apiserver.http.request_info import (
    QueryParameters,
    parse_query,
    resolve_resource_request,
)
from decube.registry.cache.catalogue import KindCatalogue


@pytest.mark.parametrize("text", ["", "a=1&a=2", "&a&&b=&=c&", "a==b=c;d=e", "a=b+c", "a=%3D&a"])
def test_a_query_is_parsed_like_urllib_does(text: str) -> None:
    """Of repeated parameters the last one counted, and in Kubernetes the first does."""
    assert parse_query(text.encode()) == dict(reversed(parse_qsl(text, keep_blank_values=True)))


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("/api/v1/namespaces/a", ("namespaces", "get", "", "a", "")),
        ("/api/v1/namespaces/a/status", ("namespaces", "get", "", "a", "status")),
        ("/api/v1/watch/namespaces/a/pods", ("pods", "watch", "a", "", "")),
        ("/api/v1/namespaces/a/pods/b/proxy/c/d", ("pods", "get", "a", "b", "proxy")),
        ("/api/v1/namespaces/a/pods/b/log/c", None),
        ("/api/v1/namespaces/a/nodes/b", None),
        ("/apis/apps/v2/deployments", None),
        ("/apis/example.com/v1/widgets", None),
    ],
)
def test_a_path_resolves_to_its_resource(path: str, expected: tuple[str, ...] | None) -> None:
    target = resolve_resource_request(KindCatalogue(), "GET", path, QueryParameters())
    assert (target and (target.kind.resource, *target[1:])) == expected
