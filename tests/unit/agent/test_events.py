"""An agent combines Events that differ only in their messages."""

from __future__ import annotations

import asyncio
import json
from contextlib import closing
from typing import TYPE_CHECKING, Any

from tests.support.network.http_server import responding, send

from decube.agent.events import NodeEventRecorder
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import ClientConfig
from decube.client.rest import RestClient
from decube.kit.clock import ManualClock
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from http.server import BaseHTTPRequestHandler


async def test_events_with_ever_new_messages_are_combined() -> None:
    """Each failure of a probe whose output has a time or an id was a new Event."""
    events: dict[str, dict[str, Any]] = {}
    writes, loop, clock = asyncio.Queue[None](), asyncio.get_running_loop(), ManualClock()

    def respond(request: BaseHTTPRequestHandler) -> None:
        body = json.loads(request.rfile.read(int(request.headers["Content-Length"])))
        name = str(len(events)) if request.command == "POST" else request.path.rpartition("/")[2]
        events.setdefault(name, {}).update(body)
        send(request, json.dumps({"metadata": {"name": name}}).encode(), 200)
        loop.call_soon_threadsafe(writes.put_nowait, None)

    async def record(reason: str, *messages: str) -> list[tuple[str, int]]:
        for message in messages:
            recorder.record_node_event(reason, f"Probe {message}")
            await asyncio.wait_for(writes.get(), 30)
        return [(event["message"], event["count"]) for event in events.values()]

    with responding(respond) as address:
        destination = RestClient(f"http://{address}", 30).destination
        with closing(KubernetesClient(ClientConfig(destination, "", ""))) as api:
            recorder = NodeEventRecorder(api, clock, "one")
            task = asyncio.create_task(recorder.run())
            await record("Unhealthy", *"abcdefghijkllma")
            written = await record("Other", "x")
            assert written[0] == ("Probe a", 2)
            assert written[9:] == [("Probe m (combined from similar events)", 5), ("Probe x", 1)]
            await clock.advance(601)
            assert (await record("Unhealthy", "n"))[-1] == ("Probe n", 1)
            await cancel_and_wait(task)


async def test_failed_writes_are_no_similar_events() -> None:
    """After an outage of the API server, a single repeated message was shown as combined."""
    messages, loop = asyncio.Queue[str](), asyncio.get_running_loop()

    def reject(request: BaseHTTPRequestHandler) -> None:
        body = json.loads(request.rfile.read(int(request.headers["Content-Length"])))
        send(request, b"{}", 403)
        loop.call_soon_threadsafe(messages.put_nowait, body["message"])

    with responding(reject) as address:
        destination = RestClient(f"http://{address}", 30).destination
        with closing(KubernetesClient(ClientConfig(destination, "", ""))) as api:
            recorder = NodeEventRecorder(api, ManualClock(), "one")
            task = asyncio.create_task(recorder.run())
            for _ in range(10):
                recorder.record_node_event("Unhealthy", "Probe a")
            sent = {await asyncio.wait_for(messages.get(), 30) for _ in range(10)}
            await cancel_and_wait(task)
    assert sent == {"Probe a"}
