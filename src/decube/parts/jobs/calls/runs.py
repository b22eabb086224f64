"""The calls about runs, their logs, and executors."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kit.errors import Invalid
from decube.parts.jobs.calls.messages import message_of, read_message
from decube.parts.jobs.dispatch.api.shapes import view_of as executor_view_of
from decube.parts.jobs.runs.api.rest import WAIT_S_MAX
from decube.parts.jobs.runs.api.shapes import RunCreation, view_of
from decube.parts.jobs.runs.history import RunQuery
from decube.pb.decube import jobs_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.parts.jobs.runs.types import Run
    from decube.parts.jobs.services import JobServices
    from decube.serving.caller import Caller

_COUNT_MAX: Final = 1 << 53


class RunCalls:
    """Translates between messages and the operations on runs."""

    def __init__(self, services: JobServices) -> None:
        self._services = services
        self._user_of = services.access.caller_of
        self._runs = services.runs

    async def create_run(self, request: pb.CreateRunRequest, caller: Caller) -> pb.RunResponse:
        """Queue a run."""
        user = self._user_of(caller)
        creation = await read_message(request, RunCreation)
        return self._response(await self._runs.queue(user, creation.request()))

    async def get_run(self, request: pb.GetRunRequest, caller: Caller) -> pb.RunResponse:
        """Read a run, after it has finished or after some seconds."""
        self._user_of(caller)
        if not 0 <= request.wait_seconds <= WAIT_S_MAX:
            raise Invalid(f"wait_seconds is not between 0 and {WAIT_S_MAX}", field="wait_seconds")
        if request.wait_seconds:
            dispatcher = self._services.dispatcher
            await dispatcher.wait_until_finished(request.id, request.wait_seconds)
            await caller.recheck()
        return self._response(await self._runs.get(request.id))

    async def list_runs(self, request: pb.ListRunsRequest, caller: Caller) -> pb.ListRunsResponse:
        """Read a page of runs."""
        self._user_of(caller)
        _check_count("limit", request.limit)
        query = RunQuery(
            job=request.job,
            user=request.user,
            state=request.state.upper(),
            schedule=request.schedule,
            limit=request.limit,
            before=request.continuation_token,
        )
        page = await self._services.history.list(query)
        return pb.ListRunsResponse(
            runs=[self._message(run) for run in page.runs],
            next_continuation_token=page.before,
        )

    async def cancel_run(self, request: pb.CancelRunRequest, caller: Caller) -> pb.RunResponse:
        """Cancel a run."""
        return self._response(await self._runs.cancel(request.id, self._user_of(caller)))

    async def retry_run(self, request: pb.RetryRunRequest, caller: Caller) -> pb.RunResponse:
        """Queue a finished run again."""
        return self._response(await self._runs.retry(request.id, self._user_of(caller)))

    async def read_log(
        self, request: pb.ReadLogRequest, caller: Caller
    ) -> AsyncIterator[pb.LogPiece]:
        """Send a log, also while it grows."""
        self._user_of(caller)
        for field in ("attempt", "offset", "tail"):
            _check_count(field, getattr(request, field))
        reading = self._services.logs.reading
        log = (await reading.choose(request.id, request.attempt)).id
        offset = request.offset
        if request.HasField("tail"):
            offset = await reading.offset_of_tail(log, request.tail)
        if request.follow:
            pieces = reading.follow(log, offset)
        else:
            pieces = reading.pieces(log, offset, (await reading.state(log)).size)
        async for piece in pieces:
            yield pb.LogPiece(content=piece, offset=offset, attempt=log.attempt)
            offset += len(piece)

    async def list_executors(
        self, _request: pb.ListExecutorsRequest, caller: Caller
    ) -> pb.ListExecutorsResponse:
        """List the connected executors."""
        self._user_of(caller)
        executors = self._services.dispatcher.executors()
        return pb.ListExecutorsResponse(
            executors=[message_of(executor_view_of(*one), pb.Executor) for one in executors]
        )

    def _response(self, run: Run) -> pb.RunResponse:
        return pb.RunResponse(run=self._message(run))

    def _message(self, run: Run) -> pb.Run:
        return message_of(view_of(self._services.dispatcher.explained(run)), pb.Run)


def _check_count(field: str, value: int) -> None:
    if not 0 <= value <= _COUNT_MAX:
        raise Invalid(f"{field} is not between 0 and {_COUNT_MAX}", field=field)
