"""What webhooks answer: an AdmissionReview with a response."""

from __future__ import annotations

import base64
import binascii
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.ids import RandomIds
from decube.parts.orchestrator.model.errors import CODES, Reason, StatusError
from decube.parts.orchestrator.registry.webhooks.client import (
    WebhookFailed,
    post,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.admission.attributes import AdmissionAttributes
    from decube.parts.orchestrator.registry.cache.listers import Listers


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

_VERSIONS: Final = ("v1", "v1beta1")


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
