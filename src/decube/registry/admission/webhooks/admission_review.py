"""Exchanges an AdmissionReview with a webhook, and verifies the response."""

from __future__ import annotations

import base64
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.ids import RandomIds
from decube.kube.errors import CODES, Reason, StatusError
from decube.kube.schema.decoder import UnknownFieldCollector, normalize_json_as_go_struct
from decube.kube.schema.values import JsonUnmarshalError
from decube.registry.webhooks.client import (
    WebhookFailed,
    pick_review_version,
    post_review_to_webhook,
)

if TYPE_CHECKING:
    from decube.kube.api import MutatingWebhook, ValidatingWebhook
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.registry.admission.attributes import AdmissionAttributes
    from decube.registry.cache.listers import ObjectLister


class AdmissionResponse(msgspec.Struct, rename="camel"):
    """The `response` of an AdmissionReview. `patch` is a base64-encoded JSON patch."""

    uid: str = ""
    allowed: bool | None = None
    status: dict[str, Any] | None = None
    patch: str | None = None
    patch_type: str | None = None
    audit_annotations: dict[str, str | None] | None = None
    warnings: list[str | None] | None = None


class _AdmissionReview(msgspec.Struct, rename="camel"):
    api_version: str = ""
    kind: str = ""
    response: AdmissionResponse | None = None


_DECODER: Final = msgspec.json.Decoder(_AdmissionReview)
_PATCH_DECODER: Final = msgspec.json.Decoder(list[dict[str, Any]] | None)


def decode_and_verify_response(
    body: bytes, uid: str, version: str, *, is_mutating: bool
) -> AdmissionResponse:
    """Decode and verify a webhook's response body. Raises `WebhookFailed`."""
    try:
        review = _DECODER.decode(body)
        if (response := review.response) and response.status:
            response.status = normalize_json_as_go_struct(
                response.status, "meta/v1.Status", UnknownFieldCollector()
            )
    except (msgspec.DecodeError, JsonUnmarshalError) as error:
        raise WebhookFailed(f"failed to call webhook: cannot read the response: {error}") from error
    if problem := _invalid_response_reason(review, uid, version, is_mutating=is_mutating):
        raise WebhookFailed(f"received invalid webhook response: {problem}")
    return response or AdmissionResponse()


def _invalid_response_reason(
    review: _AdmissionReview, uid: str, version: str, *, is_mutating: bool
) -> str:
    """Return why an admission webhook's response is invalid, or "" if it is valid."""
    response = review.response
    if response is None:
        return "webhook response was absent"
    if version != "v1":  # v1beta1 has no further requirements
        return ""
    if response.uid != uid:
        return f'expected response.uid="{uid}", got "{response.uid}"'
    if (review.api_version, review.kind) != ("admission.k8s.io/v1", "AdmissionReview"):
        group, _, given = review.api_version.rpartition("/")
        return (
            "expected webhook response of admission.k8s.io/v1, Kind=AdmissionReview, got "
            f"{group}/{given}, Kind={review.kind}"
        )
    return _invalid_patch_reason(response, is_mutating=is_mutating)


def _invalid_patch_reason(response: AdmissionResponse, *, is_mutating: bool) -> str:
    has_type = response.patch_type is not None
    for field, is_set, is_other_set, other_field in (
        ("patch", bool(response.patch), has_type, "patchType"),
        ("patchType", has_type, bool(response.patch), "patch"),
    ):
        if is_set and not is_mutating:
            return f"validating webhook may not return response.{field}"
        if is_set and not is_other_set:
            return f"webhook returned response.{field} but not response.{other_field}"
    return 'webhook returned invalid response.patchType of ""' if response.patch_type == "" else ""


def parse_patch(response: AdmissionResponse) -> list[Object]:
    """Decode the JSON patch in an admission webhook's response. Raises `WebhookFailed`."""
    if not response.patch:
        return []
    if response.patch_type not in (None, "JSONPatch"):
        raise WebhookFailed(f'unsupported patch type "{response.patch_type}"')
    try:
        operations = _PATCH_DECODER.decode(base64.b64decode(response.patch))
    except ValueError as error:
        message = f"received undecodable patch in webhook response: {error}"
        raise WebhookFailed(message) from error
    return operations or []


class WebhookDenial(StatusError):
    """The error for a request that an admission webhook denied, with the webhook's status code."""

    def __init__(self, name: str, status: Object) -> None:
        webhook_reason, code = status.get("reason") or "", status.get("code") or 0
        message = f'admission webhook "{name}" denied the request'
        explanation = status.get("message") or webhook_reason
        message += f": {explanation}" if explanation else " without explanation"
        self._code = max(code, CODES["BadRequest"])
        self._webhook_reason = webhook_reason
        # Code in this server only handles the standard reasons.
        reason: Reason = next((listed for listed in CODES if listed == webhook_reason), "Forbidden")
        super().__init__(reason, message, **(status.get("details") or {}))

    @property
    def code(self) -> int:
        """The HTTP status code."""
        return self._code

    def status(self) -> Object:
        """Return the `Status` response, which has a `reason` only if the webhook gave one."""
        status = {**super().status(), "reason": self._webhook_reason}
        if not self._webhook_reason:
            del status["reason"]
        return status


class AdmissionReviewClient:
    """Sends AdmissionReviews to webhooks."""

    def __init__(self, listers: ObjectLister) -> None:
        self._pool = listers.webhook_connections
        self._ids = RandomIds()

    async def call_webhook(
        self,
        webhook: MutatingWebhook | ValidatingWebhook,
        attributes: AdmissionAttributes,
        kind: ResourceKind,
        *,
        is_mutating: bool,
    ) -> AdmissionResponse:
        """Send an AdmissionReview to a webhook and return its response. Raises `WebhookFailed`."""
        version = pick_review_version(webhook["admissionReviewVersions"])
        if not version:
            message = "webhook does not accept known AdmissionReview versions (v1, v1beta1)"
            raise WebhookFailed(f"could not create admission objects: {message}")
        uid, timeout_s = self._ids.uid(), webhook.get("timeoutSeconds") or 10
        review = {
            "kind": "AdmissionReview",
            "apiVersion": f"admission.k8s.io/{version}",
            "request": attributes.to_admission_request(uid, kind),
        }
        body = await post_review_to_webhook(webhook["clientConfig"], review, timeout_s, self._pool)
        return decode_and_verify_response(body, uid, version, is_mutating=is_mutating)
