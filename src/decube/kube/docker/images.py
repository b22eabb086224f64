"""What an agent reports about the image of a pod that asks for an inspection."""

from __future__ import annotations

from typing import Final

import msgspec

REPORTED: Final = "decube.io/ImageReported"
"""A pod's condition, whose message is an `ImageReport`. Agents before 0.10.0 set none."""


class HealthCheck(msgspec.Struct, frozen=True, omit_defaults=True):
    """An image's `HEALTHCHECK`, with the names of its configuration. 0 selects a default."""

    test: tuple[str, ...] | None = msgspec.field(default=None, name="Test")
    interval_ns: int = msgspec.field(default=0, name="Interval")
    timeout_ns: int = msgspec.field(default=0, name="Timeout")
    start_interval_ns: int = msgspec.field(default=0, name="StartInterval")
    retries: int = msgspec.field(default=0, name="Retries")


class ImageReport(msgspec.Struct, frozen=True, omit_defaults=True, rename="camel"):
    """The image that a name means on one node."""

    name: str = ""
    id: str = ""
    digest: str = ""
    """With which the name's repository serves it. An imported image has none."""
    health_check: HealthCheck | None = None
    """None if the runtime does not tell. That of an image without one has no `test`."""
    command: tuple[str, ...] = ()
    """Its `CMD`, if the runtime tells."""
    entrypoint: tuple[str, ...] = ()
