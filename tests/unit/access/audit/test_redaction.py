"""Known secrets do not reach the audit log."""

from __future__ import annotations

import json

import pytest

from decube.access.audit.redaction import MASK, redact_body, redact_text

PEM = "-----BEGIN RSA PRIVATE KEY-----\nMIIE\n-----END RSA PRIVATE KEY-----"


@pytest.mark.parametrize(
    "name",
    [
        "password",
        "dbPassword",
        "DB_PASSWD",
        "client_secret",
        "clientSecret",
        "Authorization",
        "api-key",
        "accessKey",
        "private_key",
        "bearerToken",
        "token",
        "set-cookie",
    ],
)
def test_secret_fields_are_masked_by_name(name: str) -> None:
    masked = json.loads(bytes(redact_body(json.dumps({"a": [{name: ["x"]}]}).encode())))
    assert masked == {"a": [{name: MASK}]}


def test_other_fields_stay() -> None:
    body = {"name": "web", "labels": {"tier": "front"}, "replicas": 3, "on": True, "none": None}
    assert json.loads(bytes(redact_body(json.dumps(body).encode()))) == body


def test_an_environment_variable_is_masked_by_its_name() -> None:
    env = [{"name": "DB_PASSWORD", "value": "x"}, {"name": "MODE", "value": "fast"}]
    masked = json.loads(bytes(redact_body(json.dumps({"env": env}).encode())))
    assert [each["value"] for each in masked["env"]] == [MASK, "fast"]


def test_fields_that_repeat_the_whole_object_are_left_out() -> None:
    last = "kubectl.kubernetes.io/last-applied-configuration"
    body = {"metadata": {"annotations": {last: '{"x":"y"}', "a": "b"}, "managedFields": [1]}}
    masked = json.loads(bytes(redact_body(json.dumps(body).encode())))
    assert masked == {"metadata": {"annotations": {"a": "b"}}}


@pytest.mark.parametrize(
    ("text", "safe"),
    [
        (f"key: {PEM}", f"key: {MASK}"),
        ("postgres://app:pa55@db:5432/x", f"postgres://{MASK}@db:5432/x"),
        ("Bearer abcdefghijkl", MASK),
        ("jwt eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiIxIn0.c2ln end", f"jwt {MASK} end"),
        ("run --db-password=hunter2 --mode fast", f"run {MASK} --mode fast"),
        (f"login decube_{'0a' * 12}_{'Zz-_' * 10}", f"login {MASK}"),
        ("decube_storage_operation_duration_seconds_bucket",) * 2,
        ("https://example.com/a?b=c", "https://example.com/a?b=c"),
        ("a basic idea", "a basic idea"),
    ],
)
def test_secrets_in_texts_are_masked_by_their_form(text: str, safe: str) -> None:
    assert redact_text(text) == safe
