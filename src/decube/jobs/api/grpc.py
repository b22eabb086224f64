"""The gRPC service `proto.DeCubeJobService`: runs, logs, executors and schedules.

Its messages have the field names of the REST bodies, so the two are converted generically.
"""

from __future__ import annotations

import asyncio
import hashlib
from typing import TYPE_CHECKING, Final

import msgspec
from google.protobuf import json_format

from decube.access.permissions import Permission, Verb
from decube.jobs.api.grpc_namespaces import RpcLocators, listed_namespace
from decube.jobs.api.rest.executors import executor_view_of
from decube.jobs.api.rest.runs import WAIT_S_MAX, RunCreation, run_view_of, scoped
from decube.jobs.api.rest.schedules import NEXT_TIMES, format_times, schedule_view_of
from decube.jobs.api.rest.steps import run_steps_of
from decube.jobs.api.rest.triggers import trigger_response, trigger_view_of
from decube.jobs.namespaces import namespace_of
from decube.jobs.runs.history import RunQuery
from decube.jobs.schedules.service import ScheduleChange
from decube.jobs.triggers.service import SecretRotation, TriggerChange, TriggerCreation
from decube.jobs.types import UPLOAD_PREFIX
from decube.jobs.workflows.approvals import Decision
from decube.kit.errors import Invalid
from decube.kit.offload import offload
from decube.kit.tasks import wait_for_any
from decube.model.names import quoted
from decube.model.selector import parse_selector
from decube.pb.decube import jobs_pb2 as pb
from decube.serving.part import GrpcCall

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence

    from google.protobuf.message import Message

    from decube.jobs.api.services import JobServices
    from decube.jobs.runs.types import Run
    from decube.jobs.schedules.types import Schedule
    from decube.jobs.triggers.types import Trigger
    from decube.serving.part import Caller, CallWithCaller, Locate, Stream

_SERVICE: Final = "proto.DeCubeJobService"
_COUNT_MAX: Final = 1 << 53
_AUDITED_NAME_LENGTH_MAX: Final = 100
"""More than any run and step have; a request can name anything."""
_BYTES_PER_UNIT = 100


def job_service_calls(services: JobServices) -> dict[str, GrpcCall]:
    """Return the RPCs of `DeCubeJobService` by method name, each with its permission."""
    locators = RpcLocators(services.authorization)

    def call(
        run: CallWithCaller | Stream,
        verb: Verb,
        resource: str,
        name: str = "",
        *,
        at: Locate | None = None,
    ) -> GrpcCall:
        if name:
            at = locators.by_run if name == "id" else locators.by_name(name)
        permission = Permission(verb, resource)
        return GrpcCall(run=run, permission=permission, name=name, gets_caller=True, locate=at)

    in_namespace, by_name = locators.by_namespace, locators.by_name
    runs, schedules = RunRpcHandlers(services), ScheduleRpcHandlers(services)
    files = FileRpcHandlers(services)
    triggers = TriggerRpcHandlers(services)
    calls = {
        "CreateRun": call(runs.create_run, "create", "runs", at=locators.by_job),
        "GetRun": call(runs.get_run, "get", "runs", "id"),
        "ListRuns": call(runs.list_runs, "list", "runs", at=locators.by_filters),
        "CancelRun": call(runs.cancel_run, "update", "runs", "id"),
        "RetryRun": call(runs.retry_run, "create", "runs", at=locators.by_run),
        "ListRunSteps": call(runs.list_run_steps, "get", "runs", "id"),
        "ApproveStep": call(runs.approve_step, "create", "runs/approve", "id"),
        "RejectStep": call(runs.reject_step, "create", "runs/reject", "id"),
        "ReadLog": call(runs.read_log, "get", "runs/log", "id"),
        "UploadFile": call(files.upload_file, "create", "runs/files", at=in_namespace),
        "ListFiles": call(files.list_files, "get", "runs/files", "id"),
        "ReadFile": call(files.read_file, "get", "runs/files", "id"),
        "ListExecutors": call(runs.list_executors, "list", "executors"),
        "CreateSchedule": call(
            schedules.create_schedule, "create", "schedules", at=by_name("schedule.name")
        ),
        "GetSchedule": call(schedules.get_schedule, "get", "schedules", "name"),
        "ListSchedules": call(schedules.list_schedules, "list", "schedules", at=in_namespace),
        "UpdateSchedule": call(schedules.update_schedule, "update", "schedules", "schedule.name"),
        "DeleteSchedule": call(schedules.delete_schedule, "delete", "schedules", "name"),
        "PauseSchedule": call(schedules.pause_schedule, "update", "schedules", "name"),
        "ResumeSchedule": call(schedules.resume_schedule, "update", "schedules", "name"),
        "TriggerSchedule": call(schedules.trigger_schedule, "create", "runs", at=by_name("name")),
        "CreateTrigger": call(triggers.create_trigger, "create", "triggers", at=by_name("name")),
        "GetTrigger": call(triggers.get_trigger, "get", "triggers", "name"),
        "ListTriggers": call(triggers.list_triggers, "list", "triggers", at=in_namespace),
        "UpdateTrigger": call(triggers.update_trigger, "update", "triggers", "trigger.name"),
        "RotateTriggerSecret": call(triggers.rotate_secret, "update", "triggers", "name"),
        "PauseTrigger": call(triggers.pause_trigger, "update", "triggers", "name"),
        "ResumeTrigger": call(triggers.resume_trigger, "update", "triggers", "name"),
        "DeleteTrigger": call(triggers.delete_trigger, "delete", "triggers", "name"),
    }
    return {f"{_SERVICE}/{name}": declared for name, declared in calls.items()}


class RunRpcHandlers:
    """The gRPC handlers for runs, logs and executors."""

    def __init__(self, services: JobServices) -> None:
        self._services = services
        self._user_of = services.access.caller_of
        self._runs = services.runs

    async def create_run(self, request: pb.CreateRunRequest, caller: Caller) -> pb.RunResponse:
        """Queue a run."""
        user = self._user_of(caller)
        creation = await _decode_request(request, RunCreation)
        run = await self._runs.queue(user, creation.request(namespace_of(creation.job)))
        return self._to_response(run)

    async def get_run(self, request: pb.GetRunRequest, caller: Caller) -> pb.RunResponse:
        """Read a run, after up to `wait_seconds` until it has finished or the server stops."""
        self._user_of(caller)
        if not 0 <= request.wait_seconds <= WAIT_S_MAX:
            raise Invalid(f"wait_seconds is not between 0 and {WAIT_S_MAX}", field="wait_seconds")
        if request.wait_seconds:
            dispatcher = self._services.dispatcher
            finished = dispatcher.wait_until_finished(request.id, request.wait_seconds)
            await wait_for_any(finished, caller.stopping.wait())  # `get` raises its errors again.
            await caller.recheck()
        return self._to_response(await self._runs.get(request.id))

    async def list_runs(self, request: pb.ListRunsRequest, caller: Caller) -> pb.ListRunsResponse:
        """Read a page of runs."""
        self._user_of(caller)
        _validate_count("limit", request.limit)
        query = RunQuery(
            namespace=listed_namespace(request),
            selector=parse_selector(request.label_selector),
            job=request.job,
            user=request.user,
            state=request.state.upper(),
            schedule=request.schedule,
            parent=request.parent,
            limit=request.limit,
            before=request.continuation_token,
        )
        page = await self._services.history.list(scoped(query))
        return pb.ListRunsResponse(
            runs=[self._to_protobuf(run) for run in page.runs],
            next_continuation_token=page.before,
        )

    async def cancel_run(self, request: pb.CancelRunRequest, caller: Caller) -> pb.RunResponse:
        """Cancel a run."""
        run = await self._runs.cancel(request.id, self._user_of(caller), is_forced=request.force)
        return self._to_response(run)

    async def retry_run(self, request: pb.RetryRunRequest, caller: Caller) -> pb.RunResponse:
        """Queue a finished run again."""
        user, workflows = self._user_of(caller), self._services.workflows
        run = await workflows.retry(
            request.id, user, is_from_failed=request.from_failed, from_step=request.from_step
        )
        return self._to_response(run)

    async def list_run_steps(
        self, request: pb.ListRunStepsRequest, caller: Caller
    ) -> pb.RunStepsResponse:
        """Read a run with its steps."""
        self._user_of(caller)
        return await self._to_steps_response(await self._runs.get(request.id))

    async def approve_step(
        self, request: pb.DecideStepRequest, caller: Caller
    ) -> pb.RunStepsResponse:
        """Approve a step."""
        return await self._decide(request, caller, is_approved=True)

    async def reject_step(
        self, request: pb.DecideStepRequest, caller: Caller
    ) -> pb.RunStepsResponse:
        """Reject a step."""
        return await self._decide(request, caller, is_approved=False)

    async def _decide(
        self, request: pb.DecideStepRequest, caller: Caller, *, is_approved: bool
    ) -> pb.RunStepsResponse:
        caller.object_name = f"{request.id}/{request.step}"[:_AUDITED_NAME_LENGTH_MAX]
        decision = Decision(
            request.step, self._user_of(caller), is_approved, request.comment, dict(request.values)
        )
        return await self._to_steps_response(
            await self._services.workflows.decide(request.id, decision)
        )

    async def _to_steps_response(self, run: Run) -> pb.RunStepsResponse:
        return _to_proto(await run_steps_of(self._services, run), pb.RunStepsResponse)

    async def read_log(
        self, request: pb.ReadLogRequest, caller: Caller
    ) -> AsyncIterator[pb.LogPiece]:
        """Stream the log of a run, and follow it if requested."""
        await self._services.authorization.authorize_log(self._user_of(caller), request.id)
        for field in ("attempt", "offset", "tail"):
            _validate_count(field, getattr(request, field))
        reader = self._services.logs.reader
        log = await reader.select_stored(request.id, request.attempt)
        offset = request.offset
        if request.HasField("tail"):
            offset = await reader.offset_of_tail(log.id, request.tail)
        if request.follow:
            chunks = reader.follow(log, offset)
        else:
            chunks = reader.chunks(log.id, offset, (await reader.state(log.id)).size)
        async for chunk in chunks:
            yield pb.LogPiece(content=chunk, offset=offset, attempt=log.id.attempt)
            offset += len(chunk)

    async def list_executors(
        self, _request: pb.ListExecutorsRequest, caller: Caller
    ) -> pb.ListExecutorsResponse:
        """List the connected executors."""
        self._user_of(caller)
        executors = self._services.dispatcher.executors()
        return pb.ListExecutorsResponse(
            executors=[
                _to_proto(executor_view_of(executor, running), pb.Executor)
                for executor, running in executors
            ]
        )

    def _to_response(self, run: Run) -> pb.RunResponse:
        return pb.RunResponse(run=self._to_protobuf(run))

    def _to_protobuf(self, run: Run) -> pb.Run:
        return _to_proto(run_view_of(self._services.dispatcher.with_pending_reason(run)), pb.Run)


def _validate_count(field: str, value: int) -> None:
    if not 0 <= value <= _COUNT_MAX:
        raise Invalid(f"{field} is not between 0 and {_COUNT_MAX}", field=field)


class FileRpcHandlers:
    """The gRPC handlers for the files of runs."""

    def __init__(self, services: JobServices) -> None:
        self._user_of = services.access.caller_of
        self._artifacts = services.artifacts
        self._authorization = services.authorization

    async def upload_file(
        self, request: pb.UploadFileRequest, caller: Caller
    ) -> pb.UploadFileResponse:
        """Store a file for a parameter."""
        user, content = self._user_of(caller), request.content

        async def chunks() -> AsyncIterator[bytes]:
            yield content

        sha256 = hashlib.sha256(content).hexdigest()
        await self._artifacts.upload(user, sha256, chunks(), len(content), request.namespace)
        return pb.UploadFileResponse(argument=UPLOAD_PREFIX + sha256)

    async def list_files(
        self, request: pb.ListFilesRequest, caller: Caller
    ) -> pb.ListFilesResponse:
        """List the result files of a run."""
        self._user_of(caller)
        entries = await self._artifacts.list_files(request.id)
        return pb.ListFilesResponse(files=[_to_proto(entry.file, pb.RunFile) for entry in entries])

    async def read_file(
        self, request: pb.ReadFileRequest, caller: Caller
    ) -> AsyncIterator[pb.FilePiece]:
        """Stream a result file of a run."""
        await self._authorization.authorize_files(self._user_of(caller), request.id)
        offset = request.offset
        _validate_count("offset", offset)
        entry = await self._artifacts.find_file(request.id, request.name)
        async for chunk in self._artifacts.read(entry, offset, entry.file.size_bytes):
            yield pb.FilePiece(content=chunk, offset=offset)
            offset += len(chunk)


class ScheduleRpcHandlers:
    """The gRPC handlers for schedules."""

    def __init__(self, services: JobServices) -> None:
        self._user_of = services.access.caller_of
        self._schedules = services.schedules

    async def create_schedule(
        self, request: pb.CreateScheduleRequest, caller: Caller
    ) -> pb.ScheduleResponse:
        """Create a schedule."""
        user = self._user_of(caller)
        change = await _decode_request(request.schedule, ScheduleChange)
        return self._to_response(await self._schedules.create(request.schedule.name, change, user))

    async def get_schedule(
        self, request: pb.GetScheduleRequest, caller: Caller
    ) -> pb.ScheduleResponse:
        """Read a schedule."""
        self._user_of(caller)
        return self._to_response(await self._schedules.get(request.name))

    async def list_schedules(
        self, request: pb.ListSchedulesRequest, caller: Caller
    ) -> pb.ListSchedulesResponse:
        """Read a page of schedules, each with its next launch time."""
        self._user_of(caller)
        if request.limit < 0:
            raise Invalid("limit must not be negative", field="limit")
        page = await self._schedules.list(
            request.limit, request.continuation_token, namespace=request.namespace
        )
        response = pb.ListSchedulesResponse(
            next_continuation_token=page.continue_token, unreadable=page.unreadable
        )
        for schedule in page.items:
            response.schedules.append(self._to_protobuf(schedule, 1))
            await asyncio.sleep(0)  # the next times of many schedules take a while
        return response

    async def update_schedule(
        self, request: pb.UpdateScheduleRequest, caller: Caller
    ) -> pb.ScheduleResponse:
        """Update the fields of a schedule that `update_mask` names."""
        user = self._user_of(caller)
        change = await _decode_request(request.schedule, ScheduleChange, request.update_mask.paths)
        return self._to_response(await self._schedules.update(request.schedule.name, change, user))

    async def delete_schedule(
        self, request: pb.DeleteScheduleRequest, caller: Caller
    ) -> pb.DeleteScheduleResponse:
        """Delete a schedule."""
        self._user_of(caller)
        return pb.DeleteScheduleResponse(deleted=await self._schedules.delete(request.name))

    async def pause_schedule(
        self, request: pb.PauseScheduleRequest, caller: Caller
    ) -> pb.ScheduleResponse:
        """Pause a schedule."""
        schedule = await self._schedules.set_paused(
            request.name, self._user_of(caller), paused=True
        )
        return self._to_response(schedule)

    async def resume_schedule(
        self, request: pb.ResumeScheduleRequest, caller: Caller
    ) -> pb.ScheduleResponse:
        """Resume a paused schedule."""
        schedule = await self._schedules.set_paused(
            request.name, self._user_of(caller), paused=False
        )
        return self._to_response(schedule)

    async def trigger_schedule(
        self, request: pb.TriggerScheduleRequest, caller: Caller
    ) -> pb.TriggerScheduleResponse:
        """Launch a run of a schedule now."""
        user = self._user_of(caller)
        return pb.TriggerScheduleResponse(id=await self._schedules.trigger(request.name, user))

    def _to_response(self, schedule: Schedule) -> pb.ScheduleResponse:
        return pb.ScheduleResponse(schedule=self._to_protobuf(schedule, NEXT_TIMES))

    def _to_protobuf(self, schedule: Schedule, times: int) -> pb.Schedule:
        view = schedule_view_of(schedule, format_times(self._schedules.next_times(schedule, times)))
        return _to_proto(view, pb.Schedule)


class TriggerRpcHandlers:
    """The gRPC handlers for triggers."""

    def __init__(self, services: JobServices) -> None:
        self._user_of = services.access.caller_of
        self._triggers = services.triggers

    async def create_trigger(
        self, request: pb.CreateTriggerRequest, caller: Caller
    ) -> pb.TriggerResponse:
        """Create a trigger."""
        user = self._user_of(caller)
        creation = await _decode_request(request, TriggerCreation)
        return _to_trigger_response(*await self._triggers.create(creation, user))

    async def get_trigger(self, request: pb.TriggerRequest, caller: Caller) -> pb.TriggerResponse:
        """Read a trigger."""
        self._user_of(caller)
        return _to_trigger_response(await self._triggers.get(request.name))

    async def list_triggers(
        self, request: pb.ListTriggersRequest, caller: Caller
    ) -> pb.ListTriggersResponse:
        """Read a page of triggers."""
        self._user_of(caller)
        _validate_count("limit", request.limit)
        page = await self._triggers.list(
            request.limit, request.continuation_token, namespace=request.namespace
        )
        return pb.ListTriggersResponse(
            triggers=[_to_proto(trigger_view_of(trigger), pb.Trigger) for trigger in page.items],
            next_continuation_token=page.continue_token,
            unreadable=page.unreadable,
        )

    async def update_trigger(
        self, request: pb.UpdateTriggerRequest, caller: Caller
    ) -> pb.TriggerResponse:
        """Update the fields of a trigger that `update_mask` names."""
        user = self._user_of(caller)
        change = await _decode_request(request.trigger, TriggerChange, request.update_mask.paths)
        return _to_trigger_response(await self._triggers.update(request.trigger.name, change, user))

    async def rotate_secret(
        self, request: pb.RotateTriggerSecretRequest, caller: Caller
    ) -> pb.TriggerResponse:
        """Replace the secret of a trigger."""
        user = self._user_of(caller)
        rotation = await _decode_request(request, SecretRotation)
        return _to_trigger_response(*await self._triggers.rotate(request.name, rotation, user))

    async def pause_trigger(self, request: pb.TriggerRequest, caller: Caller) -> pb.TriggerResponse:
        """Pause a trigger."""
        trigger = await self._triggers.set_paused(request.name, self._user_of(caller), paused=True)
        return _to_trigger_response(trigger)

    async def resume_trigger(
        self, request: pb.TriggerRequest, caller: Caller
    ) -> pb.TriggerResponse:
        """Resume a paused trigger."""
        trigger = await self._triggers.set_paused(request.name, self._user_of(caller), paused=False)
        return _to_trigger_response(trigger)

    async def delete_trigger(
        self, request: pb.TriggerRequest, caller: Caller
    ) -> pb.DeleteTriggerResponse:
        """Delete a trigger."""
        self._user_of(caller)
        return pb.DeleteTriggerResponse(deleted=await self._triggers.delete(request.name))


def _to_trigger_response(trigger: Trigger, secret: str = "") -> pb.TriggerResponse:
    return _to_proto(trigger_response(trigger, secret), pb.TriggerResponse)


def _to_proto[M: "Message"](body: msgspec.Struct, kind: type[M]) -> M:
    """Convert a REST body to the protobuf message with the same fields."""
    return json_format.ParseDict(msgspec.to_builtins(body), kind())


async def _decode_request[S: msgspec.Struct](
    message: Message, shape: type[S], paths: Sequence[str] = ()
) -> S:
    """Convert a protobuf message to a REST body, in a worker thread if it is large."""
    return await offload(message.ByteSize() // _BYTES_PER_UNIT, _from_proto, message, shape, paths)


def _from_proto[S: msgspec.Struct](
    message: Message, shape: type[S], paths: Sequence[str] = ()
) -> S:
    """Convert a protobuf message to a REST body. Raises `Invalid`.

    Only the fields in `paths` are copied or, without any, all fields that are not empty.
    """
    field_names = shape.__struct_fields__
    for path in paths:
        if path not in field_names:
            raise Invalid(
                f"update_mask names {quoted(path)}: known are {', '.join(field_names)}",
                field="update_mask",
            )
    fields = json_format.MessageToDict(
        message,
        preserving_proto_field_name=True,
        always_print_fields_with_no_presence=bool(paths),
    )
    selected = {name: fields[name] for name in paths or field_names if name in fields}
    try:
        return msgspec.convert(selected, shape, strict=False)
    except msgspec.ValidationError as error:
        reason = str(error)
        raise Invalid(f"{reason[:1].lower()}{reason[1:]}") from error
