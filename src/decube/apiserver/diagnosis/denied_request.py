"""What the rules know of a request that the authorizer denied."""

from __future__ import annotations

from typing import NamedTuple


class DeniedRequest(NamedTuple):
    """What an account was not allowed to do. `pod` is "" unless its token is bound to one."""

    verb: str
    resource: str
    namespace: str
    pod: str

    def __str__(self) -> str:
        """Continue a sentence about the account."""
        scope = f"in the namespace {self.namespace}" if self.namespace else "at the cluster scope"
        return f"cannot {self.verb} {self.resource} {scope}"
