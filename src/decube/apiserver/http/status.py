"""The type of Kubernetes' `Status`, for the OpenAPI document of DeCube's own routes."""

from __future__ import annotations

from typing import Any, Literal

import msgspec


class Status(msgspec.Struct, frozen=True, rename="camel"):
    """The body of every error, and of a success without a result."""

    kind: Literal["Status"]
    api_version: Literal["v1"]
    status: Literal["Success", "Failure"]
    message: str = ""
    reason: str = ""
    code: int = 0
    details: dict[str, Any] = {}
