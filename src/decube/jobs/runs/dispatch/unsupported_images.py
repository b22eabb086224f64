"""Fails the runs with an image that only executors of the runtime `process` could take.

A run keeps waiting if an executor that would run its image is merely down, as for any other label.
"""

from __future__ import annotations

from datetime import timedelta
from functools import cache, partial
from typing import TYPE_CHECKING, Final

from decube.jobs.protocol import IMAGES_FEATURE
from decube.jobs.runs.dispatch.matching import NO_IMAGES_REASON, labels_required_by, matcher
from decube.jobs.runs.dispatch.queue import run_id_of
from decube.jobs.runs.ids import created_at
from decube.jobs.runs.states import fail_pending
from decube.jobs.runs.storage import RunUpdate
from decube.kit.tasks import cooperative_batches

if TYPE_CHECKING:
    from datetime import datetime

    from decube.jobs.runs.dispatch.dispatcher import Dispatcher
    from decube.jobs.runs.storage import RunStorage

_GRACE: Final = timedelta(minutes=1)
"""The time in which a user can still start a suitable executor."""
_RUNS_PER_YIELD: Final = 500


async def fail_unsupported_images(
    dispatcher: Dispatcher, storage: RunStorage, now: datetime
) -> None:
    """Fail the runs that have waited in vain for an executor that runs images. Leader only."""
    await dispatcher.known.cache.wait_until_loaded()

    @cache
    def is_hopeless(required: frozenset[tuple[str, str]]) -> bool:
        if dispatcher.sessions.no_executor_reason(dict(required)) != NO_IMAGES_REASON:
            return False
        absent = dispatcher.known.absent_offers().values()
        return not any(matcher(offered)(required) for offered in absent)

    transition = partial(fail_pending, reason=NO_IMAGES_REASON, now=now)
    waiting = list(dispatcher.runs.select("needs", IMAGES_FEATURE))
    async for batch in cooperative_batches(waiting, _RUNS_PER_YIELD):
        updates = [
            (RunUpdate(run_id_of(entry), transition), entry.row)
            for entry in batch
            if is_hopeless(frozenset(labels_required_by(entry.view.spec).items()))
            and now - created_at(run_id_of(entry)) > _GRACE
        ]
        if updates:
            await storage.update_all(updates)
