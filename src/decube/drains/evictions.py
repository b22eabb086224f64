"""Asks the API to evict one pod, which it does only if the pod's disruption budget allows it."""

from __future__ import annotations

from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final

import msgspec
from msgspec.structs import replace

from decube.client.http_client import Request
from decube.client.kubernetes.errors import error_from_response
from decube.kit.errors import Conflict, Exhausted, Internal, NotFound, Unavailable
from decube.kit.http.messages import is_success
from decube.kube.kinds import PODS
from decube.model.recovery import decode_object

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient
    from decube.drains.types import PodProgress

_MESSAGE_LENGTH_MAX: Final = 300
"""A webhook can say anything, and the messages of all pods are in one row."""


async def evict(api: KubernetesClient, pod: PodProgress, grace_period_s: int | None) -> PodProgress:
    """Return the pod's state after an eviction. Raises `DecubeError` during an outage."""
    # With the uid, a repetition cannot evict the pod's replacement.
    options: dict[str, object] = {"preconditions": {"uid": pod.uid}}
    if grace_period_s is not None:
        options["gracePeriodSeconds"] = grace_period_s
    eviction = {
        "apiVersion": "policy/v1",
        "kind": "Eviction",
        "metadata": {"name": pod.name, "namespace": pod.namespace},
        "deleteOptions": options,
    }
    path = PODS.path(pod.namespace, pod.name, "eviction")
    response = await api.send(Request("POST", path, msgspec.json.encode(eviction)))
    evicted = replace(pod, state="Terminating", message="")
    if is_success(response.status):
        return evicted

    error = error_from_response(response.status, response.body)
    if isinstance(error, NotFound | Conflict):
        return evicted  # The next list of pods shows whether it is really gone or replaced.
    # A ready server also responds with an internal error, such as to a pod with two budgets.
    if isinstance(error, Unavailable) or (isinstance(error, Internal) and not await _is_ready(api)):
        raise error
    cause = _first_cause(response.body)
    is_temporary = isinstance(error, Exhausted) or cause.get("reason") == "NamespaceTerminating"
    message = str(cause.get("message") or error.message)[:_MESSAGE_LENGTH_MAX]
    return replace(pod, state="Blocked" if is_temporary else "Failed", message=message)


async def _is_ready(api: KubernetesClient) -> bool:
    return await api.probe_readiness() < HTTPStatus.INTERNAL_SERVER_ERROR


def _first_cause(status: bytes) -> dict[str, Any]:
    """Only a cause names the disruption budget."""
    details = decode_object(status).get("details") or {}
    return dict((details.get("causes") or [{}])[0])
