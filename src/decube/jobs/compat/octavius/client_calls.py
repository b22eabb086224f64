"""The RPCs of Octavius' CLI: publish, describe, list and run jobs, and read their logs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.jobs.namespaces import GLOBAL, qualify
from decube.jobs.runs.types import RunRequest
from decube.jobs.types import EnvVars, Job, JobSpec, Parameter, SecretName
from decube.kit.errors import AlreadyExists, Invalid, NotFound
from decube.model.names import quoted
from decube.pb.octavius import octavius_pb2 as pb

if TYPE_CHECKING:
    from decube.jobs.api.services import JobServices
    from decube.serving.part import Caller

LOG_BYTES_MAX: Final = 3 << 20
"""Octavius' client accepts messages of 4 MiB."""
_STRING_FIELDS: Final = ("description", "image_name", "author", "contributors", "organization")


class OctaviusClientCalls:
    """The gRPC handlers for Octavius' CLI."""

    def __init__(self, services: JobServices) -> None:
        self._access = services.access
        self._authorization = services.authorization
        self._jobs = services.jobs
        self._runs = services.runs
        self._logs = services.logs

    async def post(self, request: pb.RequestToPostMetadata, caller: Caller) -> pb.MetadataName:
        """Publish a job."""
        self._access.caller_of(caller)
        name = qualify(GLOBAL, request.metadata.name)
        try:
            await self._jobs.create(name, _job_spec_from_protobuf(request.metadata), {})
        except AlreadyExists as error:
            raise AlreadyExists(
                "in etcd database: key already present", resource_version=error.resource_version
            ) from error
        return pb.MetadataName(name=name)

    async def describe(self, request: pb.RequestToDescribe, caller: Caller) -> pb.Metadata:
        """Read a job."""
        self._access.caller_of(caller)
        return _job_to_protobuf(await self._get_job(request.job_name))

    async def list(self, _request: pb.RequestToGetJobList, caller: Caller) -> pb.JobList:
        """List the names of all jobs."""
        self._access.caller_of(caller)
        return pb.JobList(jobs=[job.metadata.name async for job in self._jobs.scan()])

    async def execute(self, request: pb.RequestToExecute, caller: Caller) -> pb.Response:
        """Queue a run, and return its id."""
        user = self._access.caller_of(caller)
        await self._get_job(request.job_name)
        run_request = RunRequest(job=request.job_name, arguments=dict(request.job_data))
        try:
            run = await self._runs.queue(user, run_request)
        except Invalid as error:
            raise Invalid(
                f"job data not as per metadata: {error.message}", field=error.field
            ) from error
        return pb.Response(status=run.metadata.name)

    async def logs(self, request: pb.RequestToGetLogs, caller: Caller) -> pb.Log:
        """Return a run's log so far, or only its tail if it exceeds the message size limit."""
        await self._authorization.authorize_log(self._access.caller_of(caller), request.job_name)
        reader = self._logs.reader
        log = (await reader.select_stored(request.job_name)).id
        size = (await reader.state(log)).size
        if not size and (run := await self._runs.get(request.job_name)).spec.is_workflow:
            # Octavius' client has no other call that shows a result.
            state = ": ".join(filter(None, (run.status.state, run.status.reason)))
            hint = f"`decube jobs logs {log.run}` prints the logs of its steps"
            return pb.Log(log=f"[DeCube: the workflow is {state}; {hint}]\n")
        start = max(0, size - LOG_BYTES_MAX)
        content = b"".join([chunk async for chunk in reader.chunks(log, start, size)])
        text = content.decode(errors="ignore")
        if start:
            text = f"[DeCube: the first {start} bytes are left out]\n{text}"
        return pb.Log(log=text)

    async def _get_job(self, name: str) -> Job:
        try:
            return await self._jobs.get(qualify(GLOBAL, name))
        except (NotFound, Invalid) as error:
            raise NotFound(f"job with {quoted(name)[1:-1]} name not found") from error


def _job_spec_from_protobuf(metadata: pb.Metadata) -> JobSpec:
    variables = metadata.env_vars
    return JobSpec(
        **{name: getattr(metadata, name) for name in _STRING_FIELDS},
        authorized_groups=tuple(metadata.authorized_groups),
        env_vars=EnvVars(
            secrets=tuple(
                SecretName(variable.name, variable.description) for variable in variables.secrets
            ),
            args=tuple(
                Parameter(variable.name, variable.description, variable.required)
                for variable in variables.args
            ),
        ),
    )


def _job_to_protobuf(job: Job) -> pb.Metadata:
    spec = job.spec
    return pb.Metadata(
        **{name: getattr(spec, name) for name in _STRING_FIELDS},
        name=job.metadata.name,
        authorized_groups=spec.authorized_groups,
        env_vars=pb.EnvVars(
            secrets=[
                pb.Secret(name=variable.name, description=variable.description)
                for variable in spec.env_vars.secrets
            ],
            args=[
                pb.Arg(
                    name=variable.name, description=variable.description, required=variable.required
                )
                for variable in spec.env_vars.args
            ],
        ),
    )
