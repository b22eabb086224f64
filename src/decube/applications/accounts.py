"""Reads the users and groups of an image, with a short-lived pod that prints their files."""

from __future__ import annotations

from contextlib import aclosing, suppress
from typing import TYPE_CHECKING, Final

from decube.applications.compose.identity import Accounts, parse_accounts
from decube.applications.compose.images import pull_secrets_of
from decube.applications.objects import PODS
from decube.applications.workload_state import PULL_FAILURES
from decube.client.kubernetes.pod_streams import read_log
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError, Invalid

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.applications.compose.inputs import Inputs
    from decube.applications.compose.project import Service
    from decube.applications.objects import Application
    from decube.client.kubernetes.resource import Object

_TIMEOUT_S: Final = 300
_POLL_S: Final = 0.2


async def read_accounts(
    application: Application, service: Service, inputs: Inputs, copies: Mapping[str, str]
) -> Accounts:
    """Return the accounts in a service's image. Raises `DecubeError`."""
    api, namespace = application.api, application.namespace
    image = inputs.image_of(service)
    container = {
        "name": "main",
        "image": image,
        "command": ["cat", "/etc/passwd", "/etc/group"],
        "securityContext": {"runAsUser": 65534},
    }
    spec = {
        "containers": [container],
        "imagePullSecrets": with_copies(pull_secrets_of(inputs, service), copies),
        "restartPolicy": "Never",
        "automountServiceAccountToken": False,
        "activeDeadlineSeconds": _TIMEOUT_S,
    }
    pod = {"metadata": {"generateName": f"{service.name}-accounts-"}, "spec": spec}
    name = (await api.create(PODS, namespace, pod))["metadata"]["name"]
    try:
        if not (reason := await _wait_until_ended(application, name)):
            accounts = parse_accounts(await read_output(application, name))
            if accounts.users:
                return accounts
    finally:
        with suppress(DecubeError):
            await api.delete(PODS, namespace, name)
    raise Invalid(
        f"{service.path('user')}: cannot read the users of {image}: "
        + (reason or "it has no `cat` or no /etc/passwd"),
        hint="write numbers instead of names, as in 1000:1000",
    )


def with_copies(pull_secrets: Sequence[Object], copies: Mapping[str, str]) -> list[Object]:
    """Return `imagePullSecrets` with the temporary copies of those that are not stored yet."""
    return [{"name": copies.get(secret["name"], secret["name"])} for secret in pull_secrets]


async def read_output(application: Application, pod: str) -> str:
    """Return what a pod of the application's namespace has printed. Raises `DecubeError`."""
    key, query = (application.namespace, pod), {"limitBytes": str(1 << 20)}
    async with aclosing(read_log(application.api, key, query)) as chunks:
        return b"".join([chunk async for chunk in chunks]).decode(errors="replace")


async def _wait_until_ended(application: Application, name: str) -> str:
    """Wait for a pod, and return why it does not run, if so."""
    clock = SystemClock()
    deadline_s = clock.monotonic_s() + _TIMEOUT_S
    while clock.monotonic_s() < deadline_s:
        status = (await application.api.get(PODS, application.namespace, name))["status"]
        if status["phase"] in ("Succeeded", "Failed"):
            return ""
        for container in status.get("containerStatuses", ()):
            waiting = container["state"].get("waiting") or {}
            if waiting.get("reason") in PULL_FAILURES:
                return str(waiting.get("message") or waiting["reason"])
        await clock.sleep(_POLL_S)
    return f"no node ran it within {_TIMEOUT_S} s"
