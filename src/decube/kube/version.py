"""The Kubernetes version whose API DeCube implements."""

from __future__ import annotations

from typing import Final

KUBERNETES_VERSION: Final = "v1.37.3"
GIT_VERSION: Final = f"{KUBERNETES_VERSION}+decube"
"""The version that the server reports at `/version`."""
BUILD_INFO_LABELS: Final = {"git_version": GIT_VERSION, "major": "1", "minor": "37"}
"""The labels of the metric `kubernetes_build_info`."""


def kubelet_version(version: str) -> str:
    """Return the `kubeletVersion` that a node reports for a given version of DeCube."""
    return f"{GIT_VERSION}.{version}"


def parse_decube_agent_version(kubelet_version: str) -> str | None:
    """Return the version of DeCube's node agent that is embedded in a node's `kubeletVersion`.

    Returns "" if the node's agent is too old to report its version, and None without an agent.
    """
    _, suffix, version = kubelet_version.partition("+decube")
    return version.removeprefix(".") if suffix else None
