"""The REST routes below `/api/v1/problems`."""

from __future__ import annotations

from contextlib import aclosing, suppress
from functools import partial
from typing import TYPE_CHECKING, Annotated, Final

import msgspec

from decube.client.routes import PROBLEMS
from decube.kit.errors import DecubeError
from decube.model.problems import ProblemList
from decube.parts.problems.service import LIMIT_DEFAULT, LIMIT_MAX, ProblemQuery, Problems
from decube.serving.rest.access import user_of
from decube.serving.rest.asgi import ASGIApp, Scope
from decube.serving.rest.parameters import Query
from decube.serving.rest.permissions import needs
from decube.serving.rest.responses import NDJSON, STREAMED
from decube.serving.rest.routing import RestStreams, get
from decube.serving.rest.streams import until_stream_ends

if TYPE_CHECKING:
    from decube.serving.rest.asgi import Receive, Send

ProblemLimit = Annotated[
    int, Query(f"Maximum number of problems; 0 means {LIMIT_DEFAULT}.", maximum=LIMIT_MAX)
]
Resource = Annotated[
    str,
    Query(
        "Only Kubernetes objects of this resource, including those that a workload owns.",
        example="deployments.apps",
        strip=True,
    ),
]
Namespace = Annotated[str, Query("Only objects in this namespace.", strip=True)]
_HEADERS: Final = (NDJSON, (b"cache-control", b"no-store"), STREAMED)


class ProblemRoutes:
    """The handlers of the routes."""

    def __init__(self, problems: Problems, streams: RestStreams) -> None:
        self._problems = problems
        self._streams = streams

    @get(PROBLEMS, needs("list", "problems"))
    async def list_problems(
        self,
        scope: Scope,
        *,
        limit: ProblemLimit = 0,
        resource: Resource = "",
        namespace: Namespace = "",
    ) -> ProblemList:
        """List what needs attention, errors first.

        The response has only the areas that the user may read, and names the others. An area that
        cannot be checked has a problem with the reason `CheckFailed`. Results can be half a minute
        old.
        """
        return await self._problems.list(user_of(scope), ProblemQuery(limit, resource, namespace))

    @get(
        f"{PROBLEMS}/watch",
        needs("list", "problems"),
        response={"application/x-ndjson": ProblemList},
    )
    async def watch_problems(
        self, *, limit: ProblemLimit = 0, resource: Resource = "", namespace: Namespace = ""
    ) -> ASGIApp:
        """Follow what needs attention.

        An endless stream of JSON lines. Each is the whole list: at once, after each change, and at
        least twice a minute.
        """
        return partial(self._stream, ProblemQuery(limit, resource, namespace))

    async def _stream(self, query: ProblemQuery, scope: Scope, _: Receive, send: Send) -> None:
        await send({"type": "http.response.start", "status": 200, "headers": _HEADERS})
        revocation = self._streams.revocation_of(scope)
        try:
            # A user who has lost access gets the error on the next request.
            with suppress(DecubeError), until_stream_ends(scope, self._streams.drain, revocation):
                async with aclosing(self._problems.watch(user_of(scope), query)) as lists:
                    async for problems in lists:
                        body = msgspec.json.encode(problems) + b"\n"
                        await send({"type": "http.response.body", "body": body, "more_body": True})
        finally:
            revocation.cancel()
        await send({"type": "http.response.body", "body": b"", "more_body": False})
