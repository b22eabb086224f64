from __future__ import annotations

import json
from typing import Any

import pytest
from litestar.exceptions import HTTPException, InternalServerException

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
from decube.store.types import QUOTA, QUOTA_HINT


def response_to(error: Exception) -> tuple[int, dict[str, Any], dict[bytes, bytes]]:
    response = error_response(error, 1024, "request-1")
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
    for cause in (ValueError("secret"), InternalServerException("secret")):
        status, error, _ = response_to(cause)
        assert (status, error["code"]) == (500, "internal")
        assert error["details"] == {"request_id": "request-1"}
        assert "secret" not in error["message"]


def test_a_client_that_disconnects_is_not_an_internal_error() -> None:
    assert response_to(InternalServerException("client disconnected prematurely"))[0] == 400


def test_a_problem_and_a_rejection_of_the_framework_keep_their_status() -> None:
    assert response_to(HttpError(415, "unsupported_media_type", "what", field="x"))[0] == 415
    assert response_to(HTTPException("what", status_code=400))[1]["code"] == "invalid"
