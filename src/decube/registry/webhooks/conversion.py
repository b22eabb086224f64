"""Converts custom resources between versions by calling the CRD's conversion webhook."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.documents.limits import TooLarge
from decube.kit.ids import RandomIds
from decube.kit.offload import estimate_json_cost, offload
from decube.kube.errors import StatusError
from decube.kube.field_errors import FieldErrorList
from decube.kube.schema.decoder import UnknownFieldCollector
from decube.kube.schema.values import JsonUnmarshalError
from decube.kube.validation.metadata import validate_annotations, validate_labels
from decube.registry.custom.compiled_schema import get_compiled_schema
from decube.registry.webhooks.client import (
    WebhookFailed,
    pick_review_version,
    post_review_to_webhook,
)

if TYPE_CHECKING:
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.registry.webhooks.connection_pool import WebhookConnectionPool

_TIMEOUT_S: Final = 30

_IMMUTABLE_METADATA: Final = ("name", "namespace", "uid")
_MUTABLE_METADATA: Final = ("labels", "annotations")


class _ConversionResponse(msgspec.Struct, rename="camel"):
    uid: str = ""
    result: dict[str, Any] = {}
    converted_objects: list[dict[str, Any]] = []


class _ConversionReview(msgspec.Struct, rename="camel"):
    api_version: str = ""
    kind: str = ""
    response: _ConversionResponse | None = None


_DECODER: Final = msgspec.json.Decoder(_ConversionReview)


class CustomResourceConverter:
    """Converts custom resources between versions, like `webhookConverter`."""

    def __init__(self, pool: WebhookConnectionPool) -> None:
        self._pool = pool
        self._ids = RandomIds()

    async def convert(
        self, kind: ResourceKind, items: list[Object], api_version: str, *, is_raw: bool = False
    ) -> list[Object]:
        """Return the objects converted to an `apiVersion`. Raises `StatusError`.

        Unless `is_raw`, they are pruned and defaulted by that version's schema.
        """
        conversion = None if kind.custom is None else kind.custom.conversion
        unconverted = [item for item in items if item["apiVersion"] != api_version]
        if conversion is None or not unconverted:
            return [{**item, "apiVersion": api_version} for item in items]
        source = f"{unconverted[0]['apiVersion']}, Kind={kind.kind}"
        try:
            converted = iter(
                await self._call_webhook(
                    None if is_raw else kind, conversion.webhook, unconverted, api_version
                )
            )
        except WebhookFailed as error:
            reason = str(error).removeprefix("failed to call webhook: ")
            message = f"conversion webhook for {source} failed: {reason}"
            raise StatusError("InternalError", message) from error
        return [item if item["apiVersion"] == api_version else next(converted) for item in items]

    async def _call_webhook(
        self, kind: ResourceKind | None, webhook: Object, items: list[Object], version: str
    ) -> list[Object]:
        """Send a ConversionReview and prune its result by `kind` if set. Raises `WebhookFailed`."""
        negotiated = pick_review_version(webhook["conversionReviewVersions"]) or "v1"
        api_version, uid = f"apiextensions.k8s.io/{negotiated}", self._ids.uid()
        review = {
            "kind": "ConversionReview",
            "apiVersion": api_version,
            "request": {"uid": uid, "desiredAPIVersion": version, "objects": items},
        }
        body = await post_review_to_webhook(webhook["clientConfig"], review, _TIMEOUT_S, self._pool)
        expected_uid = uid if negotiated == "v1" else None

        def decode_and_prune() -> list[Object]:
            converted = _decode_converted_objects(body, expected_uid, len(items))
            return [
                _prune_and_default_converted_object(
                    kind, _restore_metadata_after_conversion(*pair, version)
                )
                for pair in zip(items, converted, strict=True)
            ]

        return await offload(estimate_json_cost(body), decode_and_prune)


def _decode_converted_objects(body: bytes, uid: str | None, count: int) -> list[Object]:
    """Return the `convertedObjects` of a successful ConversionReview. Raises `WebhookFailed`."""
    try:
        response = _DECODER.decode(body).response
    except msgspec.DecodeError as error:
        raise WebhookFailed(f"cannot read the response: {error}") from error
    if response is None:
        raise WebhookFailed("no response provided")
    if uid is not None and response.uid != uid:
        raise WebhookFailed(f'expected response.uid="{uid}", got "{response.uid}"')
    status = response.result.get("status", "")
    if status != "Success":
        fallback = f"response.result.status was '{status}', not 'Success'"
        raise WebhookFailed(response.result.get("message") or fallback)
    if len(response.converted_objects) != count:
        raise WebhookFailed(f"returned {len(response.converted_objects)} objects, expected {count}")
    return response.converted_objects


def _prune_and_default_converted_object(kind: ResourceKind | None, converted: Object) -> Object:
    """Prune and default a converted object by its version's schema. Raises `WebhookFailed`."""
    custom = None if kind is None else kind.custom
    target = custom and custom.all_versions.get(converted["apiVersion"])
    if target is None:
        return converted
    try:
        return get_compiled_schema(target).prune_and_default(converted, UnknownFieldCollector())
    except (JsonUnmarshalError, TooLarge) as error:
        raise WebhookFailed(f"invalid converted object: {error}") from error


def _restore_metadata_after_conversion(original: Object, converted: Object, version: str) -> Object:
    """Undo a conversion webhook's changes to metadata, except to labels and annotations.

    Raises `WebhookFailed` if the webhook changed the object's identity, such as its kind or name,
    or made its labels or annotations invalid.
    """
    metadata = converted.get("metadata")
    if not isinstance(metadata, dict):
        raise WebhookFailed("invalid metadata in the converted object")
    for name, expected, actual in (
        ("apiVersion", version, converted.get("apiVersion")),
        ("kind", original["kind"], converted.get("kind")),
        *(
            (name, original["metadata"].get(name), metadata.get(name))
            for name in _IMMUTABLE_METADATA
        ),
    ):
        if (expected or "") != (actual or ""):
            raise WebhookFailed(f"invalid {name} (expected {expected}, received {actual})")
    kept = {
        name: value for name, value in original["metadata"].items() if name not in _MUTABLE_METADATA
    }
    changed = {name: metadata[name] for name in _MUTABLE_METADATA if metadata.get(name)}
    _validate_converted_labels_and_annotations(
        {name: value for name, value in changed.items() if value != original["metadata"].get(name)}
    )
    return {**converted, "metadata": {**kept, **changed}}


def _validate_converted_labels_and_annotations(changed: Object) -> None:
    """Validate the labels and annotations that a webhook has set. Raises `WebhookFailed`."""
    for name, values in changed.items():
        if not isinstance(values, dict) or not all(isinstance(v, str) for v in values.values()):
            raise WebhookFailed(f"invalid metadata: metadata.{name} must be a map of strings")
    errors = FieldErrorList()
    validate_labels(changed.get("labels"), "metadata.labels", errors)
    validate_annotations(changed.get("annotations", {}), errors)
    if errors:
        raise WebhookFailed(f"invalid metadata: {errors}")
