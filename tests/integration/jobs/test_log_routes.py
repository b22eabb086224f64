"""Logs over REST: appended by offset, read in parts, and followed in three forms."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from datetime import timedelta
from typing import TYPE_CHECKING, NamedTuple

import httpx2
import pytest
from tests.support.api import ANY_PORT
from tests.support.jobs.logs import LOG, RUN, KnownRuns, logs_in, running
from tests.support.jobs.plain_http import NO_CAS
from tests.support.network.http1 import connected
from tests.support.network.websocket import (
    ACCEPT,
    CLOSE,
    PING,
    PONG,
    TEXT,
    WebSocketClient,
    handshake,
)
from tests.support.waiting import WAIT_S_MAX

from decube.archives.location.directory import DirectoryLocation
from decube.jobs.api.rest.logs import LogRoutes
from decube.jobs.logs.run_lookup import RunState
from decube.kit.clock import SystemClock
from decube.serving.part import Part
from decube.serving.rest.cors import Cors
from decube.serving.rest.dependencies import RestDependencies, RestOptions
from decube.serving.rest.routing import RestRoutes, RestStreams
from decube.serving.rest.server import RestServer

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from decube.jobs.logs.service import LogService
    from decube.kit.net.addresses import Address

PATH = f"/api/v1/runs/{RUN}/log"
EVENTS = {"accept": "text/event-stream"}


class Api(NamedTuple):
    """A REST server with logs."""

    server: RestServer
    client: httpx2.AsyncClient
    logs: LogService
    runs: KnownRuns

    @property
    def address(self) -> Address:
        return self.server.address

    async def append(self, offset: int, content: bytes, **query: str) -> httpx2.Response:
        parameters = {"attempt": "1", "offset": str(offset), **query}
        return await self.client.put(PATH, params=parameters, content=content)


class OnlyLogs(Part):
    """The log routes, open to every user."""

    def __init__(self, logs: LogService, cors: Cors) -> None:
        self._logs, self._cors = logs, cors

    def rest_routes(self, streams: RestStreams) -> RestRoutes:
        async def allow(*_request: object) -> None:
            """No log is restricted."""

        return RestRoutes(LogRoutes(self._logs, streams, self._cors, allow))


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[Api]:
    async with serving(tmp_path) as found:
        yield found


@asynccontextmanager
async def serving(directory: Path) -> AsyncIterator[Api]:
    runs = KnownRuns({str(RUN): RunState(1, is_over=False)})
    async with running(logs_in(DirectoryLocation(directory), runs=runs)) as logs:
        origins = ("https://tools.example",)
        part = OnlyLogs(logs, Cors(origins, ()))
        options = RestOptions(listen=ANY_PORT, cors_origins=origins)
        server = RestServer(RestDependencies(parts=(part,), version="0", options=options))
        base = f"http://{await server.start()}"
        try:
            async with httpx2.AsyncClient(
                base_url=base, timeout=WAIT_S_MAX, verify=NO_CAS
            ) as client:
                yield Api(server, client, logs, runs)
        finally:
            await server.stop(timeout_s=2.0)


async def test_appends_get_a_response_with_the_next_offset(api: Api) -> None:
    assert (await api.append(0, b"one\n")).json() == {"offset": 4}
    assert (await api.append(0, b"one\ntwo\n", end="true")).json() == {"offset": 8}
    rejected = await api.append(100, b"three\n")
    assert rejected.status_code == 409
    assert rejected.json()["error"]["details"] == {"offset": 8}
    response = await api.client.get(PATH)
    assert response.content == b"one\ntwo\n"
    assert response.headers["decube-log-complete"] == "true"


async def test_a_log_is_not_complete_before_the_last_upload_of_a_finished_run(api: Api) -> None:
    """The result of a run can overtake its log, whose first part was then called complete."""
    now = SystemClock().now()
    for exited_at, is_complete in (
        (now + timedelta(hours=1), "false"),
        (now - timedelta(hours=1), "true"),
    ):
        api.runs[str(RUN)] = RunState(1, is_over=True, finished_at=exited_at, has_exit_code=True)
        assert (await api.client.get(PATH)).headers["decube-log-complete"] == is_complete


async def test_a_missing_log_differs_from_an_empty_one(api: Api) -> None:
    """After a restore on a new machine, all jobs seemed to have printed nothing."""
    exited_at = SystemClock().now() - timedelta(hours=1)
    api.runs[str(RUN)] = RunState(1, is_over=True, finished_at=exited_at, has_exit_code=True)
    assert (await api.client.get(PATH)).headers["decube-log-missing"] == "true"
    await api.append(0, b"", end="true")
    assert (await api.client.get(PATH)).headers["decube-log-missing"] == "false"


async def test_the_log_of_a_run_that_ended_in_the_queue_is_not_waited_for(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Following it took two poll intervals, although no executor had anything to upload."""
    monkeypatch.setattr("decube.jobs.logs.reader.RUN_POLL_INTERVAL_S", 3600)
    api.runs[str(RUN)] = RunState(0, is_over=True)
    response = await api.client.get(PATH, params={"follow": "true"})
    assert (response.status_code, response.content) == (200, b"")


async def test_an_executor_appends_to_many_logs_at_once(api: Api) -> None:
    for run in (RUN, RUN + 1):
        api.runs[str(run)] = RunState(1, is_over=False, executors={1: "a"})
    appends = [
        {"run": str(RUN), "attempt": 1, "offset": 0, "content": "b25lCg==", "end": True},
        {"run": str(RUN + 1), "attempt": 1, "offset": 5, "content": "b25lCg=="},
        {"run": "17", "attempt": 1, "offset": 0},
    ]
    response = await api.client.post("/api/v1/executors/a/logs", json={"appends": appends})
    first, second, third = response.json()["outcomes"]
    foreign = await api.client.post("/api/v1/executors/b/logs", json={"appends": appends[1:2]})
    assert foreign.json()["outcomes"][0]["code"] == "denied"
    assert first == {"offset": 4}
    assert (second["offset"], second["code"]) == (0, "conflict")
    assert (third["offset"], third["code"]) == (0, "invalid")
    assert (await api.client.get(PATH)).text == "one\n"


async def test_a_server_names_the_one_that_has_the_log(api: Api) -> None:
    api.runs[str(RUN)] = RunState(1, is_over=False, server="node-2")
    response = await api.client.get(PATH)
    assert response.status_code == 404
    assert response.json()["error"]["message"] == f"the log of run {RUN} is on server node-2"
    assert response.json()["error"]["details"]["server"] == "node-2"


@pytest.mark.parametrize(
    ("query", "headers", "status", "content"),
    [
        ("", {}, 200, b"0123\n567\n"),
        ("offset=2&limit=3", {}, 200, b"23\n"),
        ("offset=100", {}, 200, b""),
        ("tail=1", {}, 200, b"567\n"),
        ("", {"range": "bytes=1-2"}, 206, b"12"),
        ("", {"range": "bytes=5-"}, 206, b"567\n"),
        ("", {"range": "bytes=-2"}, 206, b"7\n"),
        ("", {"range": "bytes=9-"}, 416, b""),
        ("", {"range": "lines=1-2"}, 200, b"0123\n567\n"),
    ],
)
async def test_a_part_of_a_log_can_be_read(
    api: Api, query: str, headers: dict[str, str], status: int, content: bytes
) -> None:
    await api.append(0, b"0123\n567\n")
    response = await api.client.get(f"{PATH}?{query}", headers=headers)
    assert (response.status_code, response.content) == (status, content)


@pytest.mark.parametrize(
    "query", ["offset=-1", "attempt=x", "tail=1&offset=1", "limit=1&follow=true", "lines=3"]
)
async def test_wrong_parameters_are_rejected(api: Api, query: str) -> None:
    assert (await api.client.get(f"{PATH}?{query}")).status_code == 400


async def test_the_log_of_an_unknown_run_is_not_found(api: Api) -> None:
    assert (await api.client.get(f"/api/v1/runs/{RUN + 1}/log")).status_code == 404
    assert (await api.client.get("/api/v1/runs/17/log")).status_code == 400


async def test_bytes_are_served_as_they_are(api: Api) -> None:
    content = bytes(range(256)) + b"\r50%\r100%\n\x1b[31mno end of line"
    await api.append(0, content)
    response = await api.client.get(PATH)
    assert response.content == content
    assert response.headers["x-content-type-options"] == "nosniff"


async def test_a_follower_gets_new_bytes_until_the_end(api: Api) -> None:
    await api.append(0, b"one\n")
    async with api.client.stream("GET", f"{PATH}?follow=true") as response:
        chunks = response.aiter_raw()
        assert await anext(chunks) == b"one\n"
        await api.append(4, b"two\n", end="true")
        assert [chunk async for chunk in chunks] == [b"two\n"]


async def test_a_plain_stream_breaks_off_when_the_server_stops(api: Api) -> None:
    await api.append(0, b"one\n")
    async with api.client.stream("GET", f"{PATH}?follow=true") as response:
        chunks = response.aiter_raw()
        assert await anext(chunks) == b"one\n"
        stopping = asyncio.create_task(api.server.stop(timeout_s=2.0))
        with pytest.raises(httpx2.RemoteProtocolError):
            await anext(chunks)
    await stopping


@pytest.mark.parametrize("form", ["plain", "events", "websocket"])
async def test_a_stopped_stream_is_not_an_error(
    api: Api, form: str, caplog: pytest.LogCaptureFixture
) -> None:
    """The server logged "ASGI callable returned without completing response"."""
    await api.append(0, b"one\n")
    path, accept = f"{PATH}?follow=true", "text/event-stream" if form == "events" else "*/*"
    plain = f"GET {path} HTTP/1.1\r\nhost: {api.address}\r\naccept: {accept}\r\n\r\n"
    is_socket = form == "websocket"
    async with connected(api) as connection:
        await connection.send(handshake(PATH, str(api.address)) if is_socket else plain.encode())
        await connection.reader.readuntil(b"one")
        stopping = asyncio.create_task(api.server.stop(timeout_s=2.0))
        if is_socket:
            await connection.reader.readuntil(b"the server stops")
            await WebSocketClient(connection).send(CLOSE)
        assert await connection.is_closed()
    await stopping
    assert "ASGI" not in caplog.text


async def test_a_browser_continues_events_where_it_lost_them(api: Api) -> None:
    await api.append(0, "ä\nb\r\nc".encode())
    async with api.client.stream("GET", PATH, headers=EVENTS) as response:
        assert response.headers["content-type"] == "text/event-stream"
        first = await anext(response.aiter_text())
    assert first == "id: 1:7\ndata: ä\ndata: b\ndata: c\n\n"
    await api.append(7, b"d\xc3", end="false")
    await api.append(9, b"\xa4", end="true")
    again = {**EVENTS, "last-event-id": "1:7"}
    response = await api.client.get(PATH, headers=again)
    assert response.text == "id: 1:10\ndata: dä\n\nevent: end\ndata:\n\n"
    finished = await api.client.get(PATH, headers={**EVENTS, "last-event-id": "1:10"})
    assert finished.status_code == 204


async def test_a_websocket_gets_text_and_the_reason_of_its_end(api: Api) -> None:
    await api.append(0, b"one\n")
    async with connected(api) as connection:
        await connection.send(handshake(PATH, str(api.address)))
        status, headers, _ = await connection.response()
        assert (status, headers["sec-websocket-accept"]) == (101, ACCEPT)
        client = WebSocketClient(connection)
        assert await client.read() == (TEXT, b"one\n")
        await client.send(PING, b"still there?")
        assert await client.read() == (PONG, b"still there?")
        long = b"x" * 70_000
        await api.append(4, long, end="true")
        assert await client.read() == (TEXT, long)
        assert await client.read() == (CLOSE, b"\x03\xe8the log is complete")
        await client.send(CLOSE)
        assert await connection.is_closed()


async def test_a_websocket_ends_when_the_client_closes_it(api: Api) -> None:
    async with connected(api) as connection:
        await connection.send(handshake(PATH, str(api.address)))
        await connection.response()
        client = WebSocketClient(connection)
        await client.send(CLOSE, b"\x03\xe8")
        assert await client.read() == (CLOSE, b"\x03\xe8")
        assert await connection.is_closed()


@pytest.mark.parametrize(
    ("origin", "status"),
    [("https://evil.example", 403), ("https://tools.example", 101), ("http://{host}", 101)],
)
async def test_only_known_pages_open_a_websocket(api: Api, origin: str, status: int) -> None:
    async with connected(api) as connection:
        host = str(api.address)
        await connection.send(handshake(PATH, host, Origin=origin.format(host=host)))
        assert (await connection.response())[0] == status


async def test_the_routes_are_described(api: Api) -> None:
    document = (await api.client.get("/openapi.json")).json()
    assert set(document["paths"]["/api/v1/runs/{id}/log"]) == {"get", "put"}


async def test_a_head_request_has_the_length(api: Api) -> None:
    await api.append(0, b"0123456789")
    response = await api.client.head(PATH)
    assert (response.headers["content-length"], response.content) == ("10", b"")
    assert (await api.client.head(f"{PATH}?follow=true")).status_code == 200
    assert (await api.logs.reader.state(LOG)).size == 10
