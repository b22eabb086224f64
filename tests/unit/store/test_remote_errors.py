"""Errors of etcd become error classes of DeCube."""

from __future__ import annotations

import pytest

from decube.kit.errors import (
    AlreadyExists,
    Compacted,
    Corrupt,
    DecubeError,
    Denied,
    Exhausted,
    Invalid,
    NotFound,
    TooLarge,
    Unauthenticated,
    Unavailable,
    Unimplemented,
)
from decube.kit.grpc.status import RpcError, StatusCode
from decube.store.remote.errors import AuthDisabled, cancelled_watch_error, translate
from decube.store.types import QUOTA_HINT, JobsDenied

CODE = StatusCode


def translated(code: StatusCode, text: str) -> DecubeError:
    error = RpcError(code, text)
    return translate(error, request_bytes=7)


@pytest.mark.parametrize(
    ("code", "text", "kind"),
    [
        (CODE.OUT_OF_RANGE, "mvcc: required revision has been compacted", Compacted),
        (CODE.OUT_OF_RANGE, "mvcc: required revision is a future revision", Invalid),
        (CODE.RESOURCE_EXHAUSTED, "mvcc: database space exceeded", Exhausted),
        (CODE.RESOURCE_EXHAUSTED, "too many requests", Exhausted),
        (CODE.INVALID_ARGUMENT, "request is too large", TooLarge),
        (CODE.INVALID_ARGUMENT, "duplicate key given in txn request", Invalid),
        (CODE.NOT_FOUND, "requested lease not found", NotFound),
        (CODE.FAILED_PRECONDITION, "lease already exists", AlreadyExists),
        (CODE.OUT_OF_RANGE, "too large lease TTL", Invalid),
        (CODE.UNAVAILABLE, "leader changed", Unavailable),
        (CODE.UNAVAILABLE, "no leader", Unavailable),
        (CODE.FAILED_PRECONDITION, "rpc not supported for learner", Unavailable),
        (CODE.UNKNOWN, "context deadline exceeded", Unavailable),
        (CODE.PERMISSION_DENIED, "permission denied", Denied),
        (CODE.PERMISSION_DENIED, "permission denied: jobs, runs and schedules are", JobsDenied),
        (CODE.FAILED_PRECONDITION, "authentication is not enabled", AuthDisabled),
        (CODE.UNAUTHENTICATED, "invalid auth token", Unavailable),
        (CODE.INVALID_ARGUMENT, "user name is empty", Unauthenticated),
        (CODE.DATA_LOSS, "corrupt cluster", Corrupt),
        (CODE.UNIMPLEMENTED, "unknown method", Unimplemented),
    ],
)
def test_the_code_and_text_of_an_etcd_error_determine_its_class(
    code: StatusCode, text: str, kind: type
) -> None:
    assert type(translated(code, f"etcdserver: {text}")) is kind


def test_a_full_quota_of_etcd_has_a_hint_to_make_room() -> None:
    error = translated(CODE.RESOURCE_EXHAUSTED, "etcdserver: mvcc: database space exceeded")
    assert error.details == {"reason": "quota", "hint": QUOTA_HINT}


def test_errors_of_the_connection_are_unavailable() -> None:
    for code in (CODE.INTERNAL, CODE.CANCELLED, CODE.ABORTED, CODE.DEADLINE_EXCEEDED):
        assert type(translated(code, "RST_STREAM")) is Unavailable


def test_a_message_that_exceeds_the_limit_of_grpc_is_too_large() -> None:
    text = "grpc: received message larger than max (600000 vs. 589824)"
    error = translated(CODE.RESOURCE_EXHAUSTED, text)
    assert isinstance(error, TooLarge)
    assert error.limit_bytes == 65536


def test_a_cancelled_watch_with_a_compact_revision_says_compacted() -> None:
    error = cancelled_watch_error("", 5)
    assert isinstance(error, Compacted)
    assert error.compact_revision == 5
    assert isinstance(cancelled_watch_error("etcdserver: no leader", 0), Unavailable)
