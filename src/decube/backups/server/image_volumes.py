"""Names the files of a namespace's pods that no backup can save, because they are in no claim."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.kinds import PODS
from decube.kube.metadata import is_terminating, name_of
from decube.kube.pods import is_terminal
from decube.kube.unnamed_volumes.protocol import remedy, unsaved_paths

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock
    from decube.kube.api import Pod

_REPORT_DELAY_S: Final = 2.0
"""An agent reports the first write to a small directory within this time."""
_PODS_MAX: Final = 20


async def find_unsaved_files(
    api: KubernetesClient, namespace: str, pods: Sequence[Pod], clock: Clock
) -> list[str]:
    """Return an error for each pod that has written to a `VOLUME`. Raises `DecubeError`."""
    if any(unsaved_paths(pod).unwritten for pod in pods if not is_terminal(pod)):
        await clock.sleep(_REPORT_DELAY_S)
        pods, _ = await api.list(PODS, {}, namespace)
    return [
        f"pod {name_of(pod)}: its files in {', '.join(paths)} are not saved, because that VOLUME "
        f"is in no claim: {remedy(pod, paths)}"
        for pod in pods
        if not is_terminal(pod) and not is_terminating(pod)
        if (paths := unsaved_paths(pod).written)
    ][:_PODS_MAX]
