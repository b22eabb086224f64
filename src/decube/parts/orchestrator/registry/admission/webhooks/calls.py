"""Calls webhooks, each time over a new connection to the current address.

The connection to a pod leads through the agent of its node, so the server needs no route to pods.
If that agent is not connected to this server, the server connects to the address itself.
"""

from __future__ import annotations

import asyncio
import base64
import ssl
from contextlib import closing, nullcontext
from functools import lru_cache
from typing import TYPE_CHECKING, Final

import msgspec

from decube.client.http_client import HttpClient, Request
from decube.client.rest import Destination
from decube.kit.errors import DecubeError
from decube.kit.ids import RandomIds
from decube.parts.orchestrator.registry.admission.webhooks.answers import (
    WebhookFailed,
    read_response,
)
from decube.parts.orchestrator.registry.admission.webhooks.destinations import place_of, unreachable

if TYPE_CHECKING:
    from contextlib import AbstractAsyncContextManager
    from socket import socket

    from decube.client.connections import Answer
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.admission.requests import AdmissionRequest
    from decube.parts.orchestrator.registry.admission.webhooks.answers import Response
    from decube.parts.orchestrator.registry.admission.webhooks.destinations import Place
    from decube.parts.orchestrator.registry.known import Listers

_AUTHORITIES_MAX: Final = 64
_VERSIONS: Final = ("v1", "v1beta1")
_LATE: Final = "context deadline exceeded"
_NOT_FOUND: Final = 404
_SUCCESS: Final = range(200, 300)


class Caller:
    """Sends requests to webhooks."""

    def __init__(self, known: Listers) -> None:
        self._known = known
        self._ids = RandomIds()

    async def call(
        self, hook: Object, request: AdmissionRequest, kind: ResourceKind, *, is_mutating: bool
    ) -> Response:
        """Return what a webhook decides about a request. Raises `WebhookFailed`."""
        version = next((one for one in hook["admissionReviewVersions"] if one in _VERSIONS), "")
        if not version:
            text = "webhook does not accept known AdmissionReview versions (v1, v1beta1)"
            raise WebhookFailed(f"could not create admission objects: {text}")
        uid, timeout_s = self._ids.uid(), hook.get("timeoutSeconds") or 10
        review = {
            "kind": "AdmissionReview",
            "apiVersion": f"admission.k8s.io/{version}",
            "request": request.content(uid, kind),
        }
        answer = await post(hook["clientConfig"], review, timeout_s, self._known)
        return read_response(answer, uid, version, is_mutating=is_mutating)


async def post(config: Object, review: Object, timeout_s: int, known: Listers) -> bytes:
    """Send a review to the server of a `clientConfig`, and return its answer.

    Raises `WebhookFailed`.
    """
    place = await place_of(config, known)
    url = f"{place.url}?timeout={timeout_s}s"
    context = _trusting(config.get("caBundle") or "")
    to = Destination(
        f"{place.name}:{place.port}", place.address, place.port, "", context, None, place.name
    )
    sent = Request("POST", f"{place.path}?timeout={timeout_s}s", msgspec.json.encode(review))
    try:
        async with asyncio.timeout(timeout_s), _tunnel(place, known) as tunnel:
            with closing(HttpClient(to, tunnel)) as client:
                answer = await client.send(sent, token="", timeout_s=timeout_s)
    except TimeoutError as error:
        raise unreachable(url, _LATE) from error
    except DecubeError as error:
        is_late = isinstance(error.__cause__, TimeoutError)
        raise unreachable(url, _LATE if is_late else error.message) from error
    if answer.status not in _SUCCESS:
        raise WebhookFailed(f"failed to call webhook: {_refusal(answer)}")
    return answer.body


def _tunnel(place: Place, known: Listers) -> AbstractAsyncContextManager[socket | None]:
    if place.pod is None or known.tunnels is None:
        return nullcontext()
    return known.tunnels.open(place.pod, place.port)


@lru_cache(_AUTHORITIES_MAX)
def _trusting(authority: str) -> ssl.SSLContext:
    """Return a context that trusts the CA in a `caBundle`, or those of the system without one.

    Kubernetes also accepts certificates without some extensions, and a bundle that has only the
    certificate of the server.
    """
    try:
        text = base64.b64decode(authority).decode()
        context = ssl.create_default_context(cadata=text or None)
    except (ValueError, ssl.SSLError) as error:
        text = f"could not get REST client: unable to load root certificates: {error}"
        raise WebhookFailed(text) from error
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context


def _refusal(answer: Answer) -> str:
    """Return what an HTTP status means, in the words of Kubernetes' client."""
    if answer.status == _NOT_FOUND:
        return "the server could not find the requested resource"
    text = answer.body[:1024].decode(errors="replace").strip() or "unknown"
    return f'an error on the server ("{text}") has prevented the request from succeeding'
