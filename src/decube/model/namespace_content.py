"""What jobs keep in a namespace, as far as the orchestrator knows it. Neither imports the other."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

if TYPE_CHECKING:
    from collections.abc import Mapping

ACTIVE_RUNS: Final = "decube.io/active-runs"
JOB_BYTES: Final = "decube.io/job-bytes"
"""The resources of a quota for the runs on executors, and for all that jobs have stored."""


class NamespaceContent(Protocol):
    """The content of namespaces that is no object of the Kubernetes API."""

    async def delete(self, namespace: str, uid: str) -> Mapping[str, int]:
        """Delete a part of it if that Namespace is terminating, and count what remains by resource.

        The caller repeats this until nothing remains. Raises `DecubeError`.
        """
        ...

    def usage(self, namespace: str) -> Mapping[str, int]:
        """Return a namespace's usage of quotas, without the resources that are not measured yet."""
        ...
