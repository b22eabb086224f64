"""The stream of a page: JSON lines until it is closed, or the server stops.

{"type":"CHANGED","resources":["leases"]}
{"type":"STATE","time":"...","state":{...}}
"""

from __future__ import annotations

from decube.serving.rest.asgi import ASGIApp
from decube.serving.rest.json_lines import json_lines_response
from decube.serving.rest.permissions import needs
from decube.serving.rest.routing import RestStreams, get
from decube.web.live import ChangedLine, LiveUpdates, StateLine


class LiveRoutes:
    """The handler of the stream that keeps the web page up to date."""

    def __init__(self, live: LiveUpdates, streams: RestStreams) -> None:
        self._live = live
        self._streams = streams

    @get(
        "/api/v1/live",
        needs("get", "nodeinfo"),
        response={"application/x-ndjson": {"anyOf": [StateLine, ChangedLine]}},
    )
    async def follow_server(self) -> ASGIApp:
        """Follow the state of the server, and which lists changed.

        An endless stream of JSON lines: `STATE` at most once a second, and `CHANGED` with the names
        of the lists to read again.
        """
        return json_lines_response(self._streams, self._live.lines())
