"""The calls about schedules."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from decube.kit.errors import Invalid
from decube.parts.jobs.calls.messages import message_of, read_message
from decube.parts.jobs.schedules.api.rest import NEXT_TIMES
from decube.parts.jobs.schedules.api.shapes import view_of
from decube.parts.jobs.schedules.service import ScheduleChange
from decube.pb.decube import jobs_pb2 as pb

if TYPE_CHECKING:
    from decube.parts.jobs.schedules.types import Schedule
    from decube.parts.jobs.services import JobServices
    from decube.serving.caller import Caller


class ScheduleCalls:
    """Translates between messages and the operations on schedules."""

    def __init__(self, services: JobServices) -> None:
        self._user_of = services.access.caller_of
        self._schedules = services.schedules

    async def create_schedule(
        self, request: pb.CreateScheduleRequest, caller: Caller
    ) -> pb.ScheduleResponse:
        """Create a schedule."""
        user = self._user_of(caller)
        change = await read_message(request.schedule, ScheduleChange)
        return self._response(await self._schedules.create(request.schedule.name, change, user))

    async def get_schedule(
        self, request: pb.GetScheduleRequest, caller: Caller
    ) -> pb.ScheduleResponse:
        """Read a schedule."""
        self._user_of(caller)
        return self._response(await self._schedules.get(request.name))

    async def list_schedules(
        self, request: pb.ListSchedulesRequest, caller: Caller
    ) -> pb.ListSchedulesResponse:
        """Read a page of schedules, each with its next time."""
        self._user_of(caller)
        if request.limit < 0:
            raise Invalid("limit must not be negative", field="limit")
        page = await self._schedules.list(request.limit, request.continuation_token)
        response = pb.ListSchedulesResponse(
            next_continuation_token=page.continue_token, unreadable=page.unreadable
        )
        for schedule in page.items:
            response.schedules.append(self._message(schedule, 1))
            await asyncio.sleep(0)  # the next times of many schedules take a while
        return response

    async def update_schedule(
        self, request: pb.UpdateScheduleRequest, caller: Caller
    ) -> pb.ScheduleResponse:
        """Change fields of a schedule."""
        user = self._user_of(caller)
        change = await read_message(request.schedule, ScheduleChange, request.update_mask.paths)
        return self._response(await self._schedules.update(request.schedule.name, change, user))

    async def delete_schedule(
        self, request: pb.DeleteScheduleRequest, caller: Caller
    ) -> pb.DeleteScheduleResponse:
        """Delete a schedule."""
        self._user_of(caller)
        return pb.DeleteScheduleResponse(deleted=await self._schedules.delete(request.name))

    async def pause_schedule(
        self, request: pb.PauseScheduleRequest, caller: Caller
    ) -> pb.ScheduleResponse:
        """Start no runs until the schedule is resumed."""
        self._user_of(caller)
        return self._response(await self._schedules.set_paused(request.name, paused=True))

    async def resume_schedule(
        self, request: pb.ResumeScheduleRequest, caller: Caller
    ) -> pb.ScheduleResponse:
        """Start runs again."""
        self._user_of(caller)
        return self._response(await self._schedules.set_paused(request.name, paused=False))

    async def trigger_schedule(
        self, request: pb.TriggerScheduleRequest, caller: Caller
    ) -> pb.TriggerScheduleResponse:
        """Start a run now."""
        user = self._user_of(caller)
        return pb.TriggerScheduleResponse(id=await self._schedules.trigger(request.name, user))

    def _response(self, schedule: Schedule) -> pb.ScheduleResponse:
        return pb.ScheduleResponse(schedule=self._message(schedule, NEXT_TIMES))

    def _message(self, schedule: Schedule, times: int) -> pb.Schedule:
        view = view_of(schedule, self._schedules.next_times(schedule, times))
        return message_of(view, pb.Schedule)
