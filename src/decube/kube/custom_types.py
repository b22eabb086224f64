"""The settings of one version of a CustomResourceDefinition, as plain data.

`registry/custom` builds them from the stored CRDs, and compiles their schemas.
"""

from __future__ import annotations

import hashlib
from functools import cached_property
from typing import Any, Final

import msgspec

_PRESERVE_UNKNOWN_FIELDS: Final = b'{"x-kubernetes-preserve-unknown-fields":true}'


class PrinterColumn(msgspec.Struct, frozen=True, rename="camel"):
    """An entry of `additionalPrinterColumns`, for `kubectl get`."""

    name: str
    type: str
    json_path: str
    format: str = ""
    description: str = ""
    priority: int = 0


class ScaleSubresourcePaths(msgspec.Struct, frozen=True, rename="camel"):
    """The JSON paths from which the `scale` subresource of a custom resource is built."""

    spec_replicas_path: str
    status_replicas_path: str
    label_selector_path: str = ""


class ConversionWebhookConfig(msgspec.Struct, frozen=True):
    """A CRD's `spec.conversion.webhook`, with the version in which its resources are stored."""

    storage_version: str
    webhook: dict[str, Any]


class CustomResourceVersion(msgspec.Struct, frozen=True, eq=False, dict=True, weakref=True):
    """One served version of a CustomResourceDefinition. `definition` is the CRD's name."""

    definition: str
    schema_json: msgspec.Raw = msgspec.Raw(_PRESERVE_UNKNOWN_FIELDS)
    """The `openAPIV3Schema`, not decoded: most kinds of a large operator are never used."""
    has_status: bool = False
    """Whether the `status` subresource is enabled."""
    scale: ScaleSubresourcePaths | None = None
    columns: tuple[PrinterColumn, ...] = ()
    selectable_fields: tuple[str, ...] = ()
    """The fields that field selectors may use, such as `spec.color`."""
    is_terminating: bool = False
    conversion: ConversionWebhookConfig | None = None
    """None for the conversion strategy `None`, which only changes `apiVersion`."""
    all_versions: dict[str, CustomResourceVersion] = {}
    """The schemas of all versions of the CRD, by `apiVersion`."""
    deprecation_warning: str = ""
    storage_version: str = ""
    spec_identity: tuple[str, int] = ("", 0)
    """The CRD's `uid`, and a number that changes only with its spec."""

    @cached_property
    def schema_digest(self) -> str:
        """The SHA-256 hash of the custom resource's OpenAPI schema."""
        return hashlib.sha256(self.schema_json).hexdigest()
