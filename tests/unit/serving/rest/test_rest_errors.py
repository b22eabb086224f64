from __future__ import annotations

import json
from typing import Any

import pytest

from decube.kit.errors import (
    ERROR_MAPPINGS,
    Compacted,
    DecubeError,
    Exhausted,
    NotLeader,
    TooLarge,
    Unavailable,
)
from decube.serving.rest.error_responses import error_response
from decube.serving.rest.errors import HttpError
from decube.serving.rest.headers import HEADERS_KEY
from decube.serving.rest.request import Request
from decube.store.types import QUOTA, QUOTA_HINT


def response_to(error: Exception) -> tuple[int, dict[str, Any], dict[bytes, bytes]]:
    response = error_response(error, "request-1")
    body = json.loads(response.body)
    assert body.keys() == {"error"}
    assert body["error"].keys() == {"code", "message", "details"}
    return response.status, body["error"], dict(response.headers)


def error_of(kind: type[DecubeError]) -> DecubeError:
    if kind is Compacted:
        return Compacted("what", compact_revision=7)
    if kind is TooLarge:
        return TooLarge("what", limit_bytes=7)
    return kind("what")


@pytest.mark.parametrize("kind", ERROR_MAPPINGS)
def test_every_error_has_its_status_and_code(kind: type[DecubeError]) -> None:
    status, error, headers = response_to(error_of(kind))
    assert status == ERROR_MAPPINGS[kind].http_status
    assert (error["code"], error["message"]) == (kind.code, "what")
    assert (b"retry-after" in headers) == (status in (429, 503))


@pytest.mark.parametrize("kind", [Unavailable, Exhausted])
def test_an_error_with_a_time_to_wait_sets_retry_after(
    kind: type[Unavailable | Exhausted],
) -> None:
    _, _, headers = response_to(kind("what", retry_after_s=2.3))
    assert headers[b"retry-after"] == b"3"


def test_a_full_quota_does_not_set_retry_after() -> None:
    full = Exhausted("what", reason=QUOTA, hint=QUOTA_HINT)
    status, error, headers = response_to(full)
    assert (status, error["code"]) == (429, "exhausted")
    assert error["details"] == {"reason": "quota", "hint": QUOTA_HINT}
    assert b"retry-after" not in headers


def test_a_standby_reports_its_leader() -> None:
    status, error, _ = response_to(NotLeader("what", leader="10.0.0.1:8080"))
    assert (status, error["details"]) == (503, {"leader": "10.0.0.1:8080"})


def test_an_internal_error_contains_only_its_request_id() -> None:
    status, error, _ = response_to(ValueError("secret"))
    assert (status, error["code"]) == (500, "internal")
    assert error["details"] == {"request_id": "request-1"}
    assert "secret" not in error["message"]


async def test_a_client_that_disconnects_is_not_an_internal_error() -> None:
    async def receive() -> dict[str, Any]:
        return {"type": "http.disconnect"}

    scope: Any = {"state": {HEADERS_KEY: {}}}
    with pytest.raises(HttpError) as raised:
        await Request(scope, receive, 1024).body()
    assert response_to(raised.value)[0] == 400
