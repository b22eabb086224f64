"""The REST routes below `/api/v1/problems`."""

from __future__ import annotations

from typing import Annotated

from decube.api.problems.service import LIMIT_DEFAULT, LIMIT_MAX, ProblemQuery, Problems
from decube.client.routes import PROBLEMS
from decube.model.problems import ProblemList
from decube.serving.rest.access import user_of
from decube.serving.rest.asgi import ASGIApp, Scope
from decube.serving.rest.json_lines import json_lines_response
from decube.serving.rest.parameters import Query
from decube.serving.rest.permissions import needs
from decube.serving.rest.routing import RestStreams, get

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
Source = Annotated[
    str, Query("Only this source; the others are not evaluated.", example="store", strip=True)
]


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
        source: Source = "",
    ) -> ProblemList:
        """List what needs attention, errors first.

        The response has only the areas that the user may read, and names the others. An area that
        cannot be checked has a problem with the reason `CheckFailed`. Results can be half a minute
        old.
        """
        query = ProblemQuery(limit, resource, namespace, source)
        return await self._problems.list(user_of(scope), query)

    @get(
        f"{PROBLEMS}/watch",
        needs("list", "problems"),
        response={"application/x-ndjson": ProblemList},
    )
    async def watch_problems(
        self,
        scope: Scope,
        *,
        limit: ProblemLimit = 0,
        resource: Resource = "",
        namespace: Namespace = "",
        source: Source = "",
    ) -> ASGIApp:
        """Follow what needs attention.

        An endless stream of JSON lines. Each is the whole list: at once, after each change, and at
        least twice a minute.
        """
        query = ProblemQuery(limit, resource, namespace, source)
        return json_lines_response(self._streams, self._problems.watch(user_of(scope), query))
