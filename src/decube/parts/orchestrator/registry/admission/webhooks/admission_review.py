"""What webhooks answer: an AdmissionReview with a response."""

from __future__ import annotations

import asyncio
import base64
import binascii
import ssl
from contextlib import closing, nullcontext
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.client.http_client import HttpClient, Request
from decube.client.rest import Destination
from decube.kit.errors import DecubeError
from decube.kit.ids import RandomIds
from decube.parts.orchestrator.model.errors import CODES, Reason, StatusError
from decube.parts.orchestrator.registry.webhooks.client import place_of, unreachable

if TYPE_CHECKING:
    from contextlib import AbstractAsyncContextManager
    from socket import socket

    from decube.client.connections import Answer
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.admission.attributes import AdmissionAttributes
    from decube.parts.orchestrator.registry.cache.listers import Listers
    from decube.parts.orchestrator.registry.webhooks.client import Place


class WebhookFailed(Exception):
    """A webhook that could not be called, or whose answer is invalid."""


class Response(msgspec.Struct, rename="camel"):
    """The decision of a webhook. `patch` is a JSON patch in base64."""

    uid: str = ""
    allowed: bool = False
    status: dict[str, Any] | None = None
    patch: str | None = None
    patch_type: str | None = None
    audit_annotations: dict[str, str] | None = None
    warnings: list[str] | None = None


class _Review(msgspec.Struct, rename="camel"):
    api_version: str = ""
    kind: str = ""
    response: Response | None = None


_DECODER: Final = msgspec.json.Decoder(_Review)


def read_response(text: bytes, uid: str, version: str, *, is_mutating: bool) -> Response:
    """Return the response of a webhook. Raises `WebhookFailed`."""
    try:
        review = _DECODER.decode(text)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise WebhookFailed(f"failed to call webhook: cannot read the response: {error}") from error
    found = review.response
    if fault := _fault(review, uid, version, is_mutating=is_mutating):
        raise WebhookFailed(f"received invalid webhook response: {fault}")
    return found or Response()


def _fault(review: _Review, uid: str, version: str, *, is_mutating: bool) -> str:
    found = review.response
    if found is None:
        return "webhook response was absent"
    if version != "v1":  # the older version has no further rules
        return ""
    if found.uid != uid:
        return f'expected response.uid="{uid}", got "{found.uid}"'
    if (review.api_version, review.kind) != ("admission.k8s.io/v1", "AdmissionReview"):
        group, _, given = review.api_version.rpartition("/")
        return (
            "expected webhook response of admission.k8s.io/v1, Kind=AdmissionReview, got "
            f"{group}/{given}, Kind={review.kind}"
        )
    return _patch_fault(found, is_mutating=is_mutating)


def _patch_fault(found: Response, *, is_mutating: bool) -> str:
    has_type = found.patch_type is not None
    for title, has_one, has_other, other in (
        ("patch", bool(found.patch), has_type, "patchType"),
        ("patchType", has_type, bool(found.patch), "patch"),
    ):
        if has_one and not is_mutating:
            return f"validating webhook may not return response.{title}"
        if has_one and not has_other:
            return f"webhook returned response.{title} but not response.{other}"
    return 'webhook returned invalid response.patchType of ""' if found.patch_type == "" else ""


def read_patch(response: Response) -> list[Object]:
    """Return the operations of a response. Raises `WebhookFailed`."""
    if not response.patch:
        return []
    if response.patch_type not in (None, "JSONPatch"):
        raise WebhookFailed(f'unsupported patch type "{response.patch_type}"')
    try:
        operations = msgspec.json.decode(base64.b64decode(response.patch))
    except (msgspec.DecodeError, UnicodeDecodeError, binascii.Error) as error:
        text = f"received undecodable patch in webhook response: {error}"
        raise WebhookFailed(text) from error
    return operations or []


class WebhookDenial(StatusError):
    """A request that a webhook denied, with the status that it returned."""

    def __init__(self, name: str, status: Object) -> None:
        given, code = status.get("reason") or "", status.get("code") or 0
        text = f'admission webhook "{name}" denied the request'
        explanation = status.get("message") or given
        text += f": {explanation}" if explanation else " without explanation"
        self._code = max(code, CODES["BadRequest"])
        self._given = given
        # Callers in this server know only these reasons.
        reason: Reason = next((one for one in CODES if one == given), "Forbidden")
        super().__init__(reason, text, **(status.get("details") or {}))

    @property
    def code(self) -> int:
        """The HTTP status."""
        return self._code

    def status(self) -> Object:
        """Return the `Status` object."""
        found = {**super().status(), "reason": self._given}
        return found if self._given else {name: found[name] for name in found if name != "reason"}


# MERGED Calls webhooks, each time over a new connection to the current address.
# MERGED
# MERGED The connection to a pod leads through the agent of its node, so the server needs no route to pods.
# MERGED If that agent is not connected to this server, the server connects to the address itself.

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
        self, hook: Object, request: AdmissionAttributes, kind: ResourceKind, *, is_mutating: bool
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
