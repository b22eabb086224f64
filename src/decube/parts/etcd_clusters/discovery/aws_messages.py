"""What the manager and the process that searches at AWS exchange, as JSON."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec


class LookupRequest(msgspec.Struct, frozen=True, kw_only=True):
    """The input of `aws_lookup`: the tags that instances must have, or an Auto Scaling group.

    With neither, it uses this machine's own group.
    """

    tags: Mapping[str, str] = {}
    group: str = ""
    region: str = ""
    endpoint: str = ""


class LookupResponse(msgspec.Struct, frozen=True, kw_only=True):
    """The output of `aws_lookup`: the hosts, or the message of a transient or permanent error."""

    hosts: tuple[str, ...] = ()
    unavailable: str = ""
    invalid: str = ""
