"""Runs, logs, executors and schedules over gRPC."""

from __future__ import annotations

import base64
import json
from typing import TYPE_CHECKING, Any, NamedTuple

import grpc
import pytest
from google.protobuf.field_mask_pb2 import FieldMask
from tests.support.pb.decube.jobs_pb2_grpc import DeCubeJobServiceStub
from tests.support.users import logged_in, turn_on_access_control
from tests.support.waiting import wait_until

from decube.client.local_token import with_local_token
from decube.client.rest import RestClient
from decube.pb.decube import jobs_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.node import NodeProcess

JOB = {
    "name": "hello",
    "command": ["true"],
    "env_vars": {"args": [{"name": "name", "required": True}, {"name": "key", "secret": True}]},
}
Metadata = tuple[tuple[str, str], ...]


class Api(NamedTuple):
    """The calls, and REST for an executor."""

    calls: DeCubeJobServiceStub
    rest: RestClient
    metadata: Metadata

    def call(self, name: str, request: Any) -> Any:  # noqa: ANN401 - messages
        return getattr(self.calls, name)(request, metadata=self.metadata, timeout=30)

    def start(self) -> str:
        """Queue a run, and take it as an executor."""
        request = pb.CreateRunRequest(job="hello", arguments={"name": "Ann", "key": "horse"})
        run = self.call("CreateRun", request).run
        assert (run.state, run.arguments) == ("PENDING", {"name": "Ann"})
        path = "/api/v1/executors/e1"
        session = self.rest.call("POST", f"{path}/sessions", body={"instance": "a"})["session"]
        payload = {"session": session, "free": 1}
        (taken,) = self.rest.call("POST", f"{path}/work", body=payload)["assignments"]
        report = {"run": run.id, "attempt": 1, "state": "RUNNING"}
        reports = {"session": session, "reports": [report]}
        self.rest.call("POST", f"{path}/reports", body=reports)
        assert taken["run"] == run.id
        return taken["run"]

    def append(self, run: str, offset: int, content: str, *, is_end: bool = False) -> None:
        append = {
            "run": run,
            "attempt": 1,
            "offset": offset,
            "content": base64.b64encode(content.encode()).decode(),
            "end": is_end,
        }
        self.rest.call("POST", "/api/v1/executors/e1/logs", body={"appends": [append]})


def _api(rest: RestClient, channel: grpc.Channel) -> Api:
    rest.call("POST", "/api/v1/jobs", body=JOB)
    return Api(DeCubeJobServiceStub(channel), rest, (("authorization", f"Bearer {rest.token}"),))


@pytest.fixture
def api(node: NodeProcess) -> Iterator[Api]:
    node.ensure_started()
    with grpc.insecure_channel(node.grpc_address) as channel:
        yield _api(with_local_token(RestClient(node.rest_address, 30)), channel)


def test_a_run_is_queued_read_cancelled_and_repeated(api: Api) -> None:
    run = api.call("CreateRun", pb.CreateRunRequest(job="hello", arguments={"name": "Ann"})).run
    assert (run.job, run.state, run.priority, run.HasField("exit_code")) == (
        "hello",
        "PENDING",
        50,
        False,
    )
    assert api.call("GetRun", pb.GetRunRequest(id=run.id)).run == run
    assert api.call("CancelRun", pb.CancelRunRequest(id=run.id)).run.state == "CANCELLED"
    again = api.call("RetryRun", pb.RetryRunRequest(id=run.id)).run
    assert (again.retry_of, again.arguments) == (run.id, {"name": "Ann"})
    page = api.call("ListRuns", pb.ListRunsRequest(limit=1))
    assert [listed.id for listed in page.runs] == [again.id]
    more = pb.ListRunsRequest(limit=1, continuation_token=page.next_continuation_token)
    assert [listed.id for listed in api.call("ListRuns", more).runs] == [run.id]

    with pytest.raises(grpc.RpcError) as rejected:
        api.call("CreateRun", pb.CreateRunRequest(job="hello"))
    assert rejected.value.code() is grpc.StatusCode.INVALID_ARGUMENT
    assert rejected.value.details() == "parameter name is required"
    with pytest.raises(grpc.RpcError) as rejected:
        api.calls.ListRuns(pb.ListRunsRequest())
    assert rejected.value.code() is grpc.StatusCode.UNAUTHENTICATED


def test_a_stopping_server_responds_to_a_wait_for_a_run(node: NodeProcess, api: Api) -> None:
    """It waited for the call until its shutdown timeout, and then cut it off."""
    run = api.call("CreateRun", pb.CreateRunRequest(job="hello", arguments={"name": "Ann"})).run
    request = pb.GetRunRequest(id=run.id, wait_seconds=60)
    waiting = api.calls.GetRun.future(request, metadata=api.metadata, timeout=30)
    # Calls on one connection arrive in their order.
    api.call("GetRun", pb.GetRunRequest(id=run.id))
    assert node.stop() == 0
    assert waiting.result().run.state == "PENDING"


def test_a_log_is_followed_until_its_end(api: Api) -> None:
    run = api.start()

    def executors() -> list[tuple[str, int, str]]:
        listed = api.call("ListExecutors", pb.ListExecutorsRequest()).executors
        return [(executor.name, executor.running, executor.runtime) for executor in listed]

    wait_until(lambda: executors() == [("e1", 1, "process")], "the executor's run is counted")
    api.append(run, 0, "one\ntwo\n")
    stream = api.call("ReadLog", pb.ReadLogRequest(id=run, follow=True))
    assert next(stream) == pb.LogPiece(content=b"one\ntwo\n", offset=0, attempt=1)
    api.append(run, 8, "three\n", is_end=True)
    assert list(stream) == [pb.LogPiece(content=b"three\n", offset=8, attempt=1)]
    tail = api.call("ReadLog", pb.ReadLogRequest(id=run, tail=2))
    assert b"".join(piece.content for piece in tail) == b"two\nthree\n"


def test_a_stream_ends_when_the_server_stops(api: Api, node: NodeProcess) -> None:
    run = api.start()
    api.append(run, 0, "one\n")
    stream = api.call("ReadLog", pb.ReadLogRequest(id=run, follow=True))
    next(stream)
    assert node.stop() == 0
    with pytest.raises(grpc.RpcError) as ended:
        next(stream)
    assert ended.value.code() is grpc.StatusCode.UNAVAILABLE
    assert ended.value.details() == "the server stops: call again"


def test_a_stream_ends_with_the_token(node: NodeProcess) -> None:
    node.ensure_started()
    admin = RestClient(node.rest_address, 30)
    admin.token = turn_on_access_control(node)
    decube = logged_in(node, "cluster-admin")
    victor = json.loads(decube("access", "tokens", "create", "victor", "-o", "json").stdout)
    decube("access", "grant", "view", "--user", "victor")
    with grpc.insecure_channel(node.grpc_address) as channel:
        api = _api(admin, channel)
        run = api.start()
        api.append(run, 0, "one\n")
        reader = api._replace(metadata=(("authorization", f"Bearer {victor['token']}"),))
        with pytest.raises(grpc.RpcError) as rejected:
            reader.call("CancelRun", pb.CancelRunRequest(id=run))
        assert rejected.value.code() is grpc.StatusCode.PERMISSION_DENIED
        stream = reader.call("ReadLog", pb.ReadLogRequest(id=run, follow=True))
        assert next(stream).content == b"one\n"
        decube("access", "tokens", "revoke", victor["id"])
        with pytest.raises(grpc.RpcError) as ended:
            next(stream)
        assert ended.value.code() is grpc.StatusCode.UNAUTHENTICATED


def test_schedules_are_created_changed_and_triggered(api: Api) -> None:
    payload = pb.Schedule(
        name="nightly",
        job="hello",
        cron="@daily",
        arguments={"name": "Ann"},
        time_zone="Europe/Berlin",
        resource_version="7",
    )
    created = api.call("CreateSchedule", pb.CreateScheduleRequest(schedule=payload)).schedule
    assert (created.overlap, len(created.next)) == ("skip", 5)
    change = pb.Schedule(name="nightly", cron="0 3 * * *")
    changed = api.call("UpdateSchedule", pb.UpdateScheduleRequest(schedule=change)).schedule
    assert (changed.cron, changed.time_zone) == ("0 3 * * *", "Europe/Berlin")
    mask = FieldMask(paths=["overlap", "arguments"])
    change = pb.Schedule(name="nightly", overlap="queue", arguments={"name": "Bob"})
    request = pb.UpdateScheduleRequest(schedule=change, update_mask=mask)
    changed = api.call("UpdateSchedule", request).schedule
    assert (changed.overlap, changed.arguments, changed.cron) == (
        "queue",
        {"name": "Bob"},
        "0 3 * * *",
    )
    request.update_mask.paths[:] = ["user"]
    with pytest.raises(grpc.RpcError, match="update_mask names 'user'"):
        api.call("UpdateSchedule", request)

    assert api.call("PauseSchedule", pb.PauseScheduleRequest(name="nightly")).schedule.paused
    run = api.call("TriggerSchedule", pb.TriggerScheduleRequest(name="nightly")).id
    found = api.call("GetRun", pb.GetRunRequest(id=run)).run
    assert (found.schedule, found.arguments) == ("nightly", {"name": "Bob"})
    resumed = api.call("ResumeSchedule", pb.ResumeScheduleRequest(name="nightly")).schedule
    assert not resumed.paused
    (listed,) = api.call("ListSchedules", pb.ListSchedulesRequest()).schedules
    assert listed.name == "nightly"
    assert api.call("DeleteSchedule", pb.DeleteScheduleRequest(name="nightly")).deleted
    with pytest.raises(grpc.RpcError) as rejected:
        api.call("GetSchedule", pb.GetScheduleRequest(name="nightly"))
    assert rejected.value.code() is grpc.StatusCode.NOT_FOUND
