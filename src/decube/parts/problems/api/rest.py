"""The REST route `/api/v1/problems`."""

from __future__ import annotations

from typing import Annotated

from decube.client.routes import PROBLEMS
from decube.model.problems import ProblemList
from decube.parts.problems.service import LIMIT_DEFAULT, LIMIT_MAX, Problems
from decube.serving.rest.access import user_of
from decube.serving.rest.asgi import Scope
from decube.serving.rest.parameters import Query
from decube.serving.rest.permissions import needs
from decube.serving.rest.routing import get

ProblemLimit = Annotated[
    int, Query(f"Maximum number of problems; 0 means {LIMIT_DEFAULT}.", maximum=LIMIT_MAX)
]


class ProblemRoutes:
    """The handler of the route."""

    def __init__(self, problems: Problems) -> None:
        self._problems = problems

    @get(PROBLEMS, needs("list", "problems"))
    async def list_problems(self, scope: Scope, *, limit: ProblemLimit = 0) -> ProblemList:
        """List what needs attention, errors first.

        The response has only the areas that the user may read, and names the others. An area that
        cannot be checked has a problem with the reason `CheckFailed`. Results can be half a minute
        old.
        """
        return await self._problems.list(user_of(scope), limit)
