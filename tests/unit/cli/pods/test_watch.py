"""`decube pods watch` resumes streams, restarts after a compaction and repeats no change."""

from __future__ import annotations

import json
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any
from urllib.parse import parse_qs, urlsplit

import pytest
from tests.support.network.http_server import responding

from decube.cli.pods.watch import PodWatcher
from decube.client.rest import RestClient
from decube.kit.errors import Conflict, Denied, Unavailable

if TYPE_CHECKING:
    from collections.abc import Iterator
    from http.server import BaseHTTPRequestHandler

Line = dict[str, Any]


def pod(name: str, version: int, uid: str = "") -> Line:
    return {
        "name": name,
        "namespace": "default",
        "resource_version": str(version),
        "uid": uid or name,
    }


def change(kind: str, name: str, version: int, uid: str = "") -> Line:
    return {"type": kind, "resource_version": str(version), "pod": pod(name, version, uid)}


def bookmark(version: int) -> Line:
    return {"type": "BOOKMARK", "resource_version": str(version)}


def failure(code: str, **details: object) -> Line:
    return {"type": "ERROR", "error": {"code": code, "message": "a reason", "details": details}}


def compacted() -> Line:
    return failure("compacted", compact_revision=8)


@contextmanager
def serving(*streams: list[Line]) -> Iterator[tuple[RestClient, list[dict[str, str]]]]:
    """Respond to each request with the next stream; yield a client and the received queries."""
    queries: list[dict[str, str]] = []

    def respond(request: BaseHTTPRequestHandler) -> None:
        query = parse_qs(urlsplit(request.path).query)
        queries.append({name: values[0] for name, values in query.items()})
        request.send_response(200)
        request.end_headers()
        for line in streams[len(queries) - 1] if len(queries) <= len(streams) else []:
            request.wfile.write(json.dumps(line).encode() + b"\n")

    with responding(respond) as address:
        yield RestClient(address, 10), queries


def next_changes(
    client: RestClient, count: int, *, only_changes: bool = False
) -> list[tuple[str, str]]:
    changes = PodWatcher(client, {}).changes(only_changes=only_changes)
    return [(kind, one["name"]) for kind, one in (next(changes) for _ in range(count))]


def test_a_stream_that_ended_is_resumed_from_its_last_event() -> None:
    first = [change("ADDED", "a", 3), bookmark(5), change("ADDED", "b", 6)]
    second = [change("MODIFIED", "b", 7)]
    with serving(first, second) as (client, queries):
        assert next_changes(client, 3) == [("ADDED", "a"), ("ADDED", "b"), ("MODIFIED", "b")]
    assert [query.get("resource_version") for query in queries[:2]] == [None, "6"]


def test_after_a_compaction_only_differences_are_printed(
    capsys: pytest.CaptureFixture[str],
) -> None:
    first = [change("ADDED", "gone", 3), change("ADDED", "same", 4), bookmark(5)]
    first += [change("ADDED", "changed", 6), change("ADDED", "remade", 7), compacted()]
    second = [
        change("ADDED", "same", 4),
        change("ADDED", "changed", 9),
        change("ADDED", "remade", 10, uid="other"),
        change("ADDED", "new", 11),
        bookmark(12),
    ]
    third = [change("MODIFIED", "new", 13)]
    with serving(first, second, third) as (client, queries):
        assert next_changes(client, 10) == [
            ("ADDED", "gone"),
            ("ADDED", "same"),
            ("ADDED", "changed"),
            ("ADDED", "remade"),
            ("MODIFIED", "changed"),
            ("DELETED", "remade"),
            ("ADDED", "remade"),
            ("ADDED", "new"),
            ("DELETED", "gone"),
            ("MODIFIED", "new"),
        ]
    assert [query.get("resource_version") for query in queries[:3]] == [None, None, "12"]
    assert "comparing with the present pods" in capsys.readouterr().err


def test_a_stream_that_broke_before_its_bookmark_starts_again() -> None:
    first = [change("ADDED", "a", 3)]
    second = [change("ADDED", "a", 3), change("ADDED", "b", 4), bookmark(5)]
    with serving(first, second) as (client, queries):
        assert next_changes(client, 2) == [("ADDED", "a"), ("ADDED", "b")]
    assert "resource_version" not in queries[1]


@pytest.mark.parametrize(
    "code", ["not_leader", "exhausted", "unavailable", "closed", "internal", "timeout"]
)
def test_a_watch_continues_while_a_server_is_not_ready(code: str) -> None:
    """A standby without a primary, and a server that stopped or was slow, ended the watch."""
    first = [change("ADDED", "a", 3), bookmark(5)]
    with serving(first, [failure(code)], [change("ADDED", "b", 6)]) as (client, queries):
        assert next_changes(client, 2) == [("ADDED", "a"), ("ADDED", "b")]
    assert queries[2]["resource_version"] == "5"


def test_a_watch_continues_on_a_server_with_older_data() -> None:
    """It ended, because the server did not know the version of the last change."""
    first = [change("ADDED", "a", 3), bookmark(5), change("ADDED", "b", 6)]
    ahead = failure("invalid", field="resource_version")
    with serving(first, [ahead], [change("ADDED", "a", 3), bookmark(4)]) as (client, queries):
        assert next_changes(client, 3) == [("ADDED", "a"), ("ADDED", "b"), ("DELETED", "b")]
    assert "resource_version" not in queries[2]


def test_a_watch_ends_when_its_user_may_not_read_any_more() -> None:
    first = [change("ADDED", "a", 3), bookmark(5)]
    with serving(first, [failure("denied")]) as (client, _), pytest.raises(Denied):
        next_changes(client, 2)


def test_existing_pods_can_be_omitted() -> None:
    with serving([change("ADDED", "a", 3), bookmark(5), change("ADDED", "b", 6)]) as (client, _):
        assert next_changes(client, 1, only_changes=True) == [("ADDED", "b")]


def test_an_error_of_the_server_becomes_the_error_class_of_its_code() -> None:
    error = {"code": "conflict", "message": "it changed", "details": {"resource_version": "7"}}
    with serving([{"error": error}]) as (client, _), pytest.raises(Conflict) as caught:
        client.call("GET", "/x")
    assert caught.value.message == "it changed"
    assert caught.value.details == {"resource_version": "7"}


def test_a_response_that_is_not_json_is_an_error() -> None:
    with serving([]) as (client, _), pytest.raises(Unavailable, match="not JSON"):
        client.call("GET", "/x")


def test_an_unreachable_server_is_an_error_with_its_address() -> None:
    with pytest.raises(Unavailable, match=r"cannot reach http://127.0.0.1:1: connection refused"):
        RestClient("127.0.0.1:1", 1).call("GET", "/x")
