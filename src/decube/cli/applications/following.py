"""Sends a request to change an application, and prints the leader's reports until it has ended."""

import asyncio
from typing import TYPE_CHECKING, Final

import msgspec

from decube.applications.deployments.types import DEPLOYMENTS_PATH, Deployment
from decube.cli.applications.display import print_progress
from decube.cli.operations.following import repeat_in_outage
from decube.cli.orchestrator.why import diagnosis_lines
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError, NotFound, Unavailable, Unimplemented

if TYPE_CHECKING:
    from decube.applications.deployments.types import Report
    from decube.applications.objects import Application

REQUEST_S_MAX: Final = 120.0
"""The server tries every object in a dry run."""
_SILENCE_S_MAX: Final = 300.0
"""A leader touches the record of its deployment twice a minute."""


async def request_and_follow(
    application: Application, request: msgspec.Struct, action: str = ""
) -> Deployment:
    """Return the deployment once it has succeeded. Raises `DecubeError`."""
    path = f"{DEPLOYMENTS_PATH}/{application.namespace}/{application.name}"
    status_command = f"decube apps status {application.name} -n {application.namespace}"
    try:
        api = application.api.with_timeout(REQUEST_S_MAX)
        deployment = msgspec.convert(await api.call("POST", path + action, request), Deployment)
    except NotFound as error:
        raise explain_missing_route(error) from None
    except Unavailable as error:
        error.details = {"hint": f"it may have started: see `{status_command}`"}
        raise
    except asyncio.CancelledError:
        print_progress(f"it may have started: see `{status_command}`")
        raise
    try:
        deployment = await _follow(application, f"{path}/{deployment.id}?wait", deployment)
    except asyncio.CancelledError:
        print_progress(_how_to_continue(deployment))
        raise
    deployment.require_success()
    return deployment


def explain_missing_route(error: DecubeError) -> DecubeError:
    """Return a better error if the server is too old. A missing object names its resource."""
    if not isinstance(error, NotFound) or "resource" in error.details:
        return error
    message = "this server cannot roll out applications: that needs DeCube 0.10.0"
    return Unimplemented(message, hint="upgrade it, or use its own `decube`")


async def _follow(application: Application, path: str, deployment: Deployment) -> Deployment:
    async def read_next() -> Deployment:
        return msgspec.convert(await application.api.call("GET", path), Deployment)

    clock, hint, shown = SystemClock(), _how_to_continue(deployment), 0
    changed_s = clock.monotonic_s()
    while True:
        for report in deployment.reports_after(shown):
            _print_report(report)
        if not deployment.is_active:
            return deployment
        shown, earlier = deployment.report_count, deployment
        deployment = await repeat_in_outage(read_next, hint)
        if deployment != earlier:
            changed_s = clock.monotonic_s()
        elif clock.monotonic_s() - changed_s > _SILENCE_S_MAX:
            message = f"no leader has worked on the deployment for {_SILENCE_S_MAX:g} s"
            raise Unavailable(message, hint=hint)


def _print_report(report: Report) -> None:
    lines = diagnosis_lines(report.text, report.diagnosis) if report.diagnosis else [report.text]
    for line in lines:
        print_progress(line)


def _how_to_continue(deployment: Deployment) -> str:
    operation = f"{deployment.id} -n {deployment.namespace}"
    if deployment.removal:
        return f"the removal continues: `decube status operations wait {operation}` follows it"
    return (
        f"the deployment continues in the cluster: `decube status operations wait {operation}` "
        f"follows it, and `decube status operations cancel {operation}` rolls it back"
    )
