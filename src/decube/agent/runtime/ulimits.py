"""Gives a pod's containers the resource limits of its annotation `ULIMITS`.

The CRI has no field for them. But containerd runs one shim for each pod, and all processes of its
containers inherit the limits of that shim, also those of `exec`.
"""

from __future__ import annotations

import resource
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.agent.references import PodConfigError
from decube.kit.errors import system_reason

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.cri.client import ContainerRuntime

_TASKS: Final = "io.containerd.runtime.v2.task/k8s.io"


async def set_ulimits(
    runtime: ContainerRuntime, sandbox_id: str, limits: Mapping[str, tuple[int, int]]
) -> bool:
    """Limit a sandbox's future containers, or return False if its runtime is not containerd.

    Raises `PodConfigError` and `DecubeError`.
    """
    if not (state := (await runtime.config()).get("stateDir")):
        return False
    shim = _find_shim(Path(state).parent / _TASKS / sandbox_id)
    for name, (soft, hard) in limits.items():
        try:
            resource.prlimit(shim, getattr(resource, f"RLIMIT_{name.upper()}"), (soft, hard))
        except (OSError, ValueError, OverflowError) as error:
            reason = system_reason(error) if isinstance(error, OSError) else str(error)
            message = f"this node cannot set the ulimit {name} to {soft}:{hard}: {reason}"
            raise PodConfigError(message) from error
    return True


def _find_shim(task: Path) -> int:
    """Return the parent of a sandbox's process."""
    try:
        stat = Path("/proc", str(int((task / "init.pid").read_text())), "stat").read_text()
        parent = stat.rpartition(")")[2].split()[1]
        if task.name.encode() in Path("/proc", parent, "cmdline").read_bytes().split(b"\0"):
            return int(parent)
    except (OSError, ValueError) as error:
        raise PodConfigError(f"cannot find the pod's shim to set its ulimits: {error}") from error
    raise PodConfigError("the pod has no shim of its own, which its ulimits need")
