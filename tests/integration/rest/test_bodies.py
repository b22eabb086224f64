"""Invalid bodies get a precise error, and nothing is stored."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.integration.rest.test_pods import PODS, create, rejection

if TYPE_CHECKING:
    from tests.support.api import RestApi

JSON = {"Content-Type": "application/json"}


@pytest.mark.parametrize(
    ("body", "line", "column"),
    [
        (b"", 1, 1),
        (b'{"name":"a"', 1, 12),
        (b'{"name":"a"}x', 1, 13),
        (b'{"name":\n "a",\n oops}', 3, 2),
        (b"nul", 1, 4),
        (b"{'name': 'a'}", 1, 2),
    ],
)
async def test_malformed_json_is_rejected_with_its_position(
    api: RestApi, body: bytes, line: int, column: int
) -> None:
    response = await api.client.post(PODS, content=body, headers=JSON)
    error = rejection(response, 400, "invalid")
    assert f"line {line}, column {column}" in error["message"]
    assert isinstance(error["details"]["position"], int)


@pytest.mark.parametrize(
    ("body", "name"),
    [
        (b'{"name":"a","name":"b"}', "name"),
        (b'{"name":"a","labels":{"x":"1","y":"2","x":"1"}}', "x"),
        (b'{"name":"a","status":"1","st\\u0061tus":"2"}', "status"),
    ],
)
async def test_a_repeated_key_is_rejected_by_name(api: RestApi, body: bytes, name: str) -> None:
    response = await api.client.post(PODS, content=body, headers=JSON)
    error = rejection(response, 400, "invalid")
    assert error["message"] == f"'{name}' is given twice"
    assert error["details"]["field"] == name
    assert (await api.client.get(PODS)).json()["count"] == 0


async def test_bytes_that_are_not_utf_8_are_rejected(api: RestApi) -> None:
    response = await api.client.post(PODS, content=b'{"name":"\xff"}', headers=JSON)
    assert "UTF-8" in rejection(response, 400, "invalid")["message"]


@pytest.mark.parametrize(
    ("body", "field"),
    [
        ({"name": 1}, "name"),
        ({"name": None}, "name"),
        ({"name": "a", "labels": []}, "labels"),
        ({"name": "a", "labels": None}, "labels"),
        ({"name": "a", "labels": {"x": "1", "y": 2}}, "labels.y"),
        ({"name": "a", "annotations": {"x": {"y": "z"}}}, "annotations.x"),
        ({"name": "a", "generation": "1"}, "generation"),
        ([], "$"),
        ("text", "$"),
        (7, "$"),
        ({"name": "a", "spec": {}}, "spec"),
    ],
)
async def test_the_error_for_another_shape_names_the_field(
    api: RestApi, body: object, field: str
) -> None:
    error = rejection(await api.client.post(PODS, json=body), 422, "invalid")
    assert error["details"]["field"] == field


@pytest.mark.parametrize(
    ("wrong", "right"), [("nmae", "name"), ("nodename", "node_name"), ("label", "labels")]
)
async def test_the_error_for_an_unknown_field_suggests_a_known_one(
    api: RestApi, wrong: str, right: str
) -> None:
    await create(api, "a")
    for response in (
        await api.client.post(PODS, json={"name": "b", wrong: "x"}),
        await api.client.put(f"{PODS}/a", json={wrong: "x"}),
    ):
        error = rejection(response, 422, "invalid")
        assert error["details"]["field"] == wrong
        assert f"did you mean {right}?" in error["message"]


@pytest.mark.parametrize(
    ("body", "field"),
    [
        ({}, "name"),
        ({"name": ""}, "name"),
        ({"name": "A_b"}, "name"),
        ({"name": "x" * 254}, "name"),
        ({"name": "a", "namespace": "a.b"}, "namespace"),
        ({"name": "a", "namespace": "*"}, "namespace"),
        ({"name": "a", "node_name": "-"}, "node_name"),
        ({"name": "a", "status": "\n"}, "status"),
        ({"name": "a", "labels": {"-": "x"}}, "labels"),
        ({"name": "a", "labels": {"app": "?"}}, "labels.app"),
        ({"name": "a", "annotations": {"": "x"}}, "annotations"),
        ({"name": "a", "annotations": {"x": "y" * 300_000}}, "annotations"),
    ],
)
async def test_the_error_for_an_invalid_value_names_the_field(
    api: RestApi, body: dict[str, object], field: str
) -> None:
    error = rejection(await api.client.post(PODS, json=body), 400, "invalid")
    assert error["details"]["field"] == field
    assert (await api.client.get(PODS, params={"namespace": "*"})).json()["count"] == 0


async def test_an_invalid_name_in_the_url_is_rejected(api: RestApi) -> None:
    error = rejection(await api.client.get(f"{PODS}/A_b"), 400, "invalid")
    assert error["details"]["field"] == "name"


@pytest.mark.parametrize(
    "media_type", [None, "text/plain", "application/x-www-form-urlencoded", "text/json"]
)
async def test_another_media_type_is_rejected(api: RestApi, media_type: str | None) -> None:
    headers = {} if media_type is None else {"Content-Type": media_type}
    response = await api.client.post(PODS, content=b'{"name":"a"}', headers=headers)
    error = rejection(response, 415, "unsupported_media_type")
    assert "application/json" in error["message"]


@pytest.mark.parametrize(
    ("parameters", "encoding"),
    [
        ("", "utf-8-sig"),
        ("", "utf-16"),
        ("", "utf-32"),
        ("; charset=utf-8", "utf-8"),
        ('; charset="UTF-8"', "utf-8-sig"),
        (";CHARSET=utf8", "utf-8"),
        ("; charset=UTF-16LE", "utf-16-le"),
        ("; charset=utf16le", "utf-16-le"),
        ("; charset=utf-16", "utf-16"),
        ("; charset=utf-8", "utf-16"),
        ("; charset=ISO-8859-1", "latin-1"),
        ("; charset=ISO-8859-1", "utf-8-sig"),
        ("; charset=Windows-1252", "cp1252"),
        ("; odata=verbose", "utf-8"),
    ],
)
async def test_a_body_in_a_recognizable_encoding_is_accepted(
    api: RestApi, parameters: str, encoding: str
) -> None:
    """A byte-order mark and files in UTF-16, both usual on Windows, were rejected."""
    body = '{"name":"a","status":"gr\xfcn"}'.encode(encoding)
    headers = {"Content-Type": f"Application/JSON{parameters}"}
    response = await api.client.post(PODS, content=body, headers=headers)
    assert response.status_code == 201, response.text
    assert response.json()["pod"]["status"] == "gr\xfcn"


@pytest.mark.parametrize(
    ("headers", "status", "text"),
    [
        ({"Content-Type": "application/json; charset=klingon"}, 415, "'klingon'"),
        ({"Content-Type": "application/json; charset=zlib"}, 415, "'zlib'"),
        ({"Content-Type": "application/json; charset=rot13"}, 415, "'rot13'"),
        ({"Content-Type": "application/json; charset=utf-16"}, 400, "UTF-16"),
        ({**JSON, "Content-Encoding": "gzip"}, 415, "uncompressed"),
    ],
)
async def test_another_encoding_is_rejected_with_the_cause(
    api: RestApi, headers: dict[str, str], status: int, text: str
) -> None:
    response = await api.client.post(PODS, content=b'{"name":"a"} ', headers=headers)
    code = {400: "invalid", 415: "unsupported_media_type"}[status]
    assert text in rejection(response, status, code)["message"]


async def test_the_error_for_a_name_mentions_surrounding_spaces(api: RestApi) -> None:
    error = rejection(await api.client.post(PODS, json={"name": "a "}), 400, "invalid")
    assert "starts or ends with a space" in error["message"]


async def test_a_body_above_the_limit_is_rejected(api: RestApi) -> None:
    body = b'{"name":"a","status":"' + b"x" * (1024 * 1024) + b'"}'
    error = rejection(await api.client.post(PODS, content=body, headers=JSON), 413, "too_large")
    assert error["details"]["limit_bytes"] == 1024 * 1024


async def test_a_body_above_the_limit_in_chunks_is_rejected(api: RestApi) -> None:
    async def chunks():  # type: ignore[no-untyped-def] # noqa: ANN202
        for _ in range(40):
            yield b"x" * 32_768

    response = await api.client.post(PODS, content=chunks(), headers=JSON)
    rejection(response, 413, "too_large")


async def test_a_deeply_nested_body_is_rejected(api: RestApi) -> None:
    body = b'{"labels":' + b'{"a":' * 50_000
    response = await api.client.post(PODS, content=body, headers=JSON)
    assert response.status_code in {400, 422}
