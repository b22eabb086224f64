"""A problem that needs an operator's attention, as the web page and the commands show it."""

from __future__ import annotations

from typing import Literal

import msgspec


class Problem(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What is wrong with one object, and what to do next.

    `resource` is the plural name in the object's API, and `group` its API group if Kubernetes' API
    serves it. `reason` is a short CamelCase word, like that of a condition. `since` is RFC 3339.
    """

    kind: str
    resource: str
    name: str
    namespace: str = ""
    group: str | None = None
    severity: Literal["error", "warning"]
    reason: str
    message: str
    next_step: str = ""
    since: str = ""
