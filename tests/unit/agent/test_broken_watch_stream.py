"""A stream that breaks off or makes no sense never removes an object."""

from __future__ import annotations

import asyncio
import json
from contextlib import aclosing, closing
from typing import TYPE_CHECKING

import pytest
from tests.support.network.http_server import responding, send

from decube.agent.node_state import watch_stream
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.informer import Informer
from decube.client.kubernetes.kubeconfig import ClientConfig
from decube.client.rest import RestClient
from decube.kit.tasks import cancel_and_wait
from decube.kube.kinds import ENDPOINT_SLICES
from decube.kube.watch_stream.messages import StreamEvent

if TYPE_CHECKING:
    from http.server import BaseHTTPRequestHandler

RESET, SYNCED = StreamEvent("RESET", buckets=(1,)), StreamEvent("SYNCED")


def put(name: str, number: int) -> StreamEvent:
    """Return the event of an object in the bucket 1."""
    item = {"metadata": {"name": name, "resourceVersion": str(number)}}
    return StreamEvent("PUT", ("", name), number << 8 | 1, item)


@pytest.mark.parametrize(
    ("second", "is_fatal"),
    [
        ([RESET, put("a", 1)], False),
        ([RESET], False),
        ([SYNCED, StreamEvent("PATCH", ("", "a"), 1, {"endpoints": []}, base=7)], True),
        ([RESET, StreamEvent("WATCH", index=9), SYNCED], True),
        ([StreamEvent("ENDED")], True),
    ],
)
async def test_only_complete_content_replaces_objects(
    second: list[StreamEvent], *, is_fatal: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(watch_stream, "_RETRY_S", 0.01)
    last = [put("a", 1), put("b", 2), put("c", 4)]
    streams = [[RESET, *last[:2], SYNCED], second, [RESET, *last, SYNCED]]
    digests: list[object] = []

    def respond(request: BaseHTTPRequestHandler) -> None:
        if request.command == "GET":
            body = {"metadata": {"resourceVersion": "9"}, "items": [put.object for put in last]}
            send(request, json.dumps(body).encode(), 200)
            return
        sent = json.loads(request.rfile.read(int(request.headers["Content-Length"])))
        digests.append(sent["watches"][0].get("digests"))
        send(request, b"".join(event.encode() for event in streams[min(len(digests), 3) - 1]), 200)

    with responding(respond) as address:
        destination = RestClient(f"http://{address}", 30).destination
        with closing(KubernetesClient(ClientConfig(destination, "", ""))) as api:
            stream = api.multiplexer = watch_stream.WatchStream(api, "one")
            running = asyncio.create_task(stream.run())
            async with (
                asyncio.timeout(30),
                aclosing(Informer(api, ENDPOINT_SLICES).changes()) as it,
            ):
                batches = [await anext(it), await anext(it)]
            await cancel_and_wait(running)
    assert [[key[1] for key, _ in batch] for batch in batches] == [["a", "b"], ["c"]]
    assert digests == [None, *[{"1": 3 << 8}] * (1 if is_fatal else 2)]
