"""Maps the methods of Octavius' gRPC services to their handlers and permissions."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.access.permissions import Permission, Verb
from decube.jobs.compat.octavius.client_calls import OctaviusClientCalls
from decube.jobs.compat.octavius.executor_calls import OctaviusExecutorCalls, OutputCollector
from decube.jobs.compat.octavius.executors import OctaviusExecutors
from decube.kit.clock import SystemClock
from decube.serving.part import GrpcCall

if TYPE_CHECKING:
    from decube.jobs.api.services import JobServices
    from decube.jobs.compat.octavius.registrations import OctaviusRegistrations
    from decube.serving.part import CallWithCaller


def octavius_calls(
    services: JobServices, registrations: OctaviusRegistrations
) -> dict[str, GrpcCall]:
    """Return the RPCs of Octavius' four gRPC services by method name, each with its permission."""
    return _client_rpcs(services) | _executor_rpcs(services, registrations)


def _client_rpcs(services: JobServices) -> dict[str, GrpcCall]:
    calls = OctaviusClientCalls(services)

    def call(run: CallWithCaller, verb: Verb, resource: str, name: str = "") -> GrpcCall:
        return GrpcCall(
            run=run,
            permission=Permission(verb, resource),
            name=name,
            gets_caller=True,
            token="client_info.access_token",  # noqa: S106 - the name of a field
        )

    return {
        "MetadataServices/Post": call(calls.post, "create", "jobs"),
        "MetadataServices/Describe": call(calls.describe, "get", "jobs", "job_name"),
        "MetadataServices/List": call(calls.list, "list", "jobs"),
        "JobService/Execute": call(calls.execute, "create", "runs"),
        "JobService/Logs": call(calls.logs, "get", "runs/log", "job_name"),
    }


def _executor_rpcs(
    services: JobServices, registrations: OctaviusRegistrations
) -> dict[str, GrpcCall]:
    calls = OctaviusExecutorCalls(
        access=services.access,
        registrations=registrations,
        executors=OctaviusExecutors(services.dispatcher, services.unreadable, SystemClock()),
        outputs=OutputCollector(services.logs.writer, services.environment),
        runs=services.runs,
    )

    def call(run: CallWithCaller, field: str, token: str = "") -> GrpcCall:
        return GrpcCall(
            run=run,
            permission=Permission("update", "executors/work"),
            name=lambda request: getattr(request, field).lower(),  # as in `executor_name`
            gets_caller=True,
            token=token or field,
            find_token=None if token else registrations.token_of,
        )

    return {
        "RegistrationService/Register": call(calls.register, "ID", "executor_info.info"),
        "HealthServices/Check": call(calls.check, "ID"),
        "JobService/Get": call(calls.get, "ID"),
        "JobService/PostExecutionData": call(calls.post_execution_data, "executorID"),
        "JobService/PostExecutorStatus": call(calls.post_executor_status, "ID"),
    }
