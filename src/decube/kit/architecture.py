"""The architecture of this machine."""

from __future__ import annotations

import platform
from typing import Final

_OCI_NAMES: Final = {"x86_64": "amd64", "aarch64": "arm64"}


def cpu_architecture() -> str:
    """Return the name that Kubernetes and container images use, such as `amd64`."""
    machine = platform.machine()
    return _OCI_NAMES.get(machine, machine)
