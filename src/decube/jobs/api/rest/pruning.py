"""The REST route with which a team frees its quota of stored bytes."""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING, Annotated, Final

from decube.jobs.api.rest.authentication import JobNamespace
from decube.jobs.pruning import Pruned
from decube.kit.errors import Invalid
from decube.serving.rest.parameters import ContinueToken, Query
from decube.serving.rest.permissions import needs
from decube.serving.rest.routing import STORE_ERRORS, post

if TYPE_CHECKING:
    from decube.jobs.pruning import Pruner
    from decube.kit.clock import Clock

_AGE_S_MAX: Final = 10 * 365 * 86_400
Age = Annotated[
    int,
    Query("Only what has ended at least this long ago.", required=True, maximum=_AGE_S_MAX),
]


class PruningRoutes:
    """The handler that deletes the logs and files of a namespace."""

    def __init__(self, pruner: Pruner, clock: Clock) -> None:
        self._pruner = pruner
        self._clock = clock

    @post("/api/v1/runs/prune", needs("delete", "runs/log"), errors=STORE_ERRORS)
    async def prune_runs(
        self,
        *,
        namespace: JobNamespace = "",
        older_than_seconds: Age | None = None,
        continue_token: ContinueToken = "",
    ) -> Pruned:
        """Delete the logs, result files and uploads of a namespace's old runs.

        The runs stay, and so do the files that an unfinished run needs. Repeat the request with
        `continue` until that is empty.
        """
        if not namespace:
            raise Invalid(
                "only the runs of a namespace can be pruned: give one",
                field="namespace",
                hint="those of global jobs expire after jobs.history",
            )
        if older_than_seconds is None or older_than_seconds > _AGE_S_MAX:
            raise Invalid("give an age of at most 10 years", field="older_than_seconds")
        cutoff = self._clock.now() - timedelta(seconds=older_than_seconds)
        return await self._pruner.prune(namespace, cutoff, continue_token)
