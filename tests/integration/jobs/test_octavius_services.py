"""Octavius' clients and executors, as their generated stubs call DeCube."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import grpc
import pytest
from tests.support.pb.octavius import octavius_pb2_grpc as stubs
from tests.support.users import logged_in, turn_on_access_control
from tests.support.waiting import wait_until

from decube.client.local_token import with_local_token
from decube.client.rest import RestClient
from decube.pb.octavius import octavius_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.node import NodeProcess

METADATA = pb.Metadata(
    name="hello-friend",
    description="Greets a friend",
    image_name="octavius/hello",
    env_vars=pb.EnvVars(
        secrets=[pb.Secret(name="KEY", description="A key")],
        args=[pb.Arg(name="name", description="Whom", required=True), pb.Arg(name="surname")],
    ),
    authorized_groups=["web"],
    author="Ada",
    contributors="Ada, Bob",
    organization="Example",
)
EXECUTOR = "random-ID"


class Octavius:
    """A client and an executor with the token of the server's owner."""

    def __init__(self, node: NodeProcess) -> None:
        self.channel = grpc.insecure_channel(node.grpc_address)
        self.jobs = stubs.JobServiceStub(self.channel)
        self.metadata = stubs.MetadataServicesStub(self.channel)
        self.health = stubs.HealthServicesStub(self.channel)
        self.registration = stubs.RegistrationServiceStub(self.channel)
        self.rest = with_local_token(RestClient(node.rest_address, 30))
        self.rest.call("GET", "/api/v1/jobs")
        self.info = pb.ClientInfo(client_email="ada@example.com", access_token=self.rest.token)

    def register(self) -> None:
        info = pb.ExecutorInfo(info=self.rest.token)
        payload = pb.RegisterRequest(ID=EXECUTOR, executor_info=info)
        assert self.registration.Register(payload).registered

    def publish(self, **more: object) -> None:
        job = {"name": "hello-friend", "image_name": "octavius/hello", **more}
        self.rest.call("POST", "/api/v1/jobs", body=job)

    def execute(self, **arguments: str) -> str:
        request = pb.RequestToExecute(
            client_info=self.info, job_name="hello-friend", job_data=arguments
        )
        status: str = self.jobs.Execute(request).status
        return status

    def get(self) -> pb.Job:
        """Ask for a job until there is one, as an executor does."""
        found: list[pb.Job] = []

        def has_job() -> bool:
            found.append(self.jobs.Get(pb.ExecutorID(ID=EXECUTOR)))
            return found[-1].has_job

        wait_until(has_job, "there is a job")
        return found[-1]

    def report(self, job: pb.Job, status: str, output: str = "") -> bool:
        context = pb.ExecutionContext(
            jobID=job.jobID,
            image_name=job.image_name,
            job_k8s_name=f"octavius{job.jobID}",
            env_args=job.job_data,
            Output=output,
            Status=status,
            executorID=EXECUTOR,
        )
        received: bool = self.jobs.PostExecutionData(context).received
        return received

    def logs(self, run: str) -> str:
        log: str = self.jobs.Logs(pb.RequestToGetLogs(client_info=self.info, job_name=run)).log
        return log

    def run(self, run: str) -> dict[str, Any]:
        found: dict[str, Any] = self.rest.call("GET", f"/api/v1/runs/{run}")["run"]
        return found


@pytest.fixture
def octavius(node: NodeProcess) -> Iterator[Octavius]:
    node.ensure_started()
    made = Octavius(node)
    with made.channel:
        yield made


def test_a_client_publishes_describes_and_lists_jobs(octavius: Octavius) -> None:
    post = pb.RequestToPostMetadata(metadata=METADATA, client_info=octavius.info)
    assert octavius.metadata.Post(post).name == "hello-friend"
    describe = pb.RequestToDescribe(client_info=octavius.info, job_name="hello-friend")
    assert octavius.metadata.Describe(describe) == METADATA
    listing = pb.RequestToGetJobList(client_info=octavius.info)
    assert octavius.metadata.List(listing).jobs == ["hello-friend"]

    with pytest.raises(grpc.RpcError) as rejected:
        octavius.metadata.Post(post)
    assert rejected.value.code() is grpc.StatusCode.ALREADY_EXISTS
    assert rejected.value.details() == "in etcd database: key already present"
    with pytest.raises(grpc.RpcError) as rejected:
        octavius.execute(nme="Bob")
    assert rejected.value.details().startswith("job data not as per metadata: ")
    absent = pb.RequestToExecute(client_info=octavius.info, job_name="absent")
    with pytest.raises(grpc.RpcError) as rejected:
        octavius.jobs.Execute(absent)
    assert rejected.value.code() is grpc.StatusCode.NOT_FOUND
    assert rejected.value.details() == "job with absent name not found"


def test_an_executor_runs_a_job_and_its_secrets_are_masked(octavius: Octavius) -> None:
    octavius.metadata.Post(pb.RequestToPostMetadata(metadata=METADATA, client_info=octavius.info))
    path = "/api/v1/jobs/hello-friend/secrets/KEY"
    octavius.rest.call("PUT", path, body={"value": "correct horse"})
    octavius.register()
    assert octavius.health.Check(pb.Ping(ID=EXECUTOR)).received
    assert octavius.jobs.PostExecutorStatus(pb.Status(ID=EXECUTOR, status="idle")).received
    assert not octavius.jobs.Get(pb.ExecutorID(ID=EXECUTOR)).has_job

    run = octavius.execute(name="Bob")
    job = octavius.get()
    assert (job.jobID, job.image_name) == (run, "octavius/hello")
    assert {"name": "Bob", "KEY": "correct horse"}.items() <= dict(job.job_data).items()
    assert octavius.run(run)["state"] == "RUNNING"
    assert octavius.report(job, "running", "Hello Bob\n")
    assert octavius.logs(run) == "Hello Bob\n"
    output = "Hello Bob\nthe key is correct horse\n"
    assert octavius.report(job, "running", output)
    assert octavius.report(job, "FINISHED", output)
    assert octavius.logs(run) == "Hello Bob\nthe key is ***\n"
    ended = octavius.run(run)
    assert (ended["state"], ended["executor"]) == ("SUCCEEDED", "random-id")


def test_a_failed_pod_stays_failed_and_the_next_attempt_has_its_own_id(octavius: Octavius) -> None:
    """Octavius reports FINISHED for failed pods, too."""
    octavius.publish(retries={"max": 1, "delay_seconds": 0})
    octavius.register()
    run = octavius.execute()
    first = octavius.get()
    assert octavius.report(first, "POD_FAILED", "no\n")
    second = octavius.get()
    assert second.jobID == f"{run}-2"
    assert not octavius.report(first, "FINISHED", "no\nmore\n")
    assert octavius.run(run)["state"] == "RUNNING"
    assert octavius.report(second, "CREATION_FAILED")
    assert octavius.report(second, "FINISHED") is False
    ended = octavius.run(run)
    assert (ended["state"], ended["reason"]) == (
        "FAILED",
        "the Kubernetes job could not be created",
    )


def test_an_executor_keeps_its_runs_while_the_server_restarts(
    octavius: Octavius, node: NodeProcess
) -> None:
    octavius.publish()
    octavius.register()
    run = octavius.execute()
    job = octavius.get()
    node.stop()
    node.ensure_started()
    with grpc.insecure_channel(node.grpc_address) as octavius.channel:
        octavius.jobs = stubs.JobServiceStub(octavius.channel)
        ping = stubs.HealthServicesStub(octavius.channel).Check(pb.Ping(ID=EXECUTOR))
        assert ping.received
        assert octavius.report(job, "FINISHED", "done\n")
        assert octavius.run(run)["state"] == "SUCCEEDED"


def test_a_job_without_an_image_fails_with_the_reason(octavius: Octavius) -> None:
    octavius.rest.call("POST", "/api/v1/jobs", body={"name": "hello-friend", "command": ["true"]})
    octavius.register()
    run = octavius.execute()

    def has_ended() -> bool:
        assert not octavius.jobs.Get(pb.ExecutorID(ID=EXECUTOR)).has_job
        return bool(octavius.run(run)["finished_at"])

    wait_until(has_ended, "the run has ended")
    assert "only images" in octavius.run(run)["reason"]


def test_calls_without_a_token_or_a_registration_are_rejected(octavius: Octavius) -> None:
    nobody = pb.ClientInfo(client_email="ada@example.com")
    for call, request, code in (
        (octavius.metadata.List, pb.RequestToGetJobList(client_info=nobody), "UNAUTHENTICATED"),
        (octavius.jobs.Execute, pb.RequestToExecute(job_name="x"), "UNAUTHENTICATED"),
        (octavius.registration.Register, pb.RegisterRequest(ID=EXECUTOR), "UNAUTHENTICATED"),
        (octavius.health.Check, pb.Ping(ID=EXECUTOR), "PERMISSION_DENIED"),
        (octavius.jobs.Get, pb.ExecutorID(ID=EXECUTOR), "PERMISSION_DENIED"),
        (octavius.jobs.Get, pb.ExecutorID(), "PERMISSION_DENIED"),
    ):
        with pytest.raises(grpc.RpcError) as rejected:
            call(request)
        assert rejected.value.code().name == code, request
    assert rejected.value.details() == "executor not registered"


def test_access_control_decides_about_tokens_in_messages(node: NodeProcess) -> None:
    """An executor sends its token once, and can do nothing after the token was revoked."""
    node.ensure_started()
    admin = turn_on_access_control(node)
    decube = logged_in(node, "cluster-admin")
    eve = decube("access", "tokens", "create", "eve", "-o", "json")
    decube("access", "grant", "edit", "--user", "eve")
    executor = decube("access", "tokens", "create", "--executor", "e1", "-o", "json")
    machine = json.loads(executor.stdout)

    with grpc.insecure_channel(node.grpc_address) as channel:
        jobs, health = stubs.JobServiceStub(channel), stubs.HealthServicesStub(channel)
        info = pb.ClientInfo(access_token=admin)
        post = pb.RequestToPostMetadata(metadata=METADATA, client_info=info)
        stubs.MetadataServicesStub(channel).Post(post)
        execute = pb.RequestToExecute(job_name="hello-friend", job_data={"name": "Bob"})
        execute.client_info.access_token = json.loads(eve.stdout)["token"]
        with pytest.raises(grpc.RpcError) as rejected:
            jobs.Execute(execute)
        assert rejected.value.code() is grpc.StatusCode.PERMISSION_DENIED
        assert "only members of web may" in rejected.value.details()
        execute.client_info.access_token = admin
        assert jobs.Execute(execute).status

        register = pb.RegisterRequest(ID="E1", executor_info=pb.ExecutorInfo(info=machine["token"]))
        assert stubs.RegistrationServiceStub(channel).Register(register).registered
        assert health.Check(pb.Ping(ID="E1")).received
        assert decube("access", "tokens", "revoke", machine["id"]).returncode == 0
        wait_until(lambda: _code_of(health, "E1") == "UNAUTHENTICATED", "the token has ended")

    log = node.directory / "data" / "audit.log"
    wait_until(lambda: log.read_text().count('"executors/work"') > 2, "the entries are written")
    text = log.read_text()
    assert admin not in text
    assert machine["token"] not in text
    entries = [json.loads(line) for line in text.splitlines()]
    queued = [
        (entry["user"], entry["result"])
        for entry in entries
        if (entry["verb"], entry.get("resource")) == ("create", "runs")
    ]
    assert queued == [("eve", "refused"), ("first", "allowed")]


def _code_of(health: stubs.HealthServicesStub, executor: str) -> str:
    call = health.Check.future(pb.Ping(ID=executor))
    name: str = call.code().name
    return name
